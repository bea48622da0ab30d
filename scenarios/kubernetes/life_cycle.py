"""The steps of `--life-cycle`: what an operator does to a cluster, without clients."""

import json
import ssl

import api
import machine as network
from cluster import DEFAULT, Failure, require
from machine import CommandError
from outages import DATA, SHARED, Outages
from steps import APPS

SECRET = "only-the-api-shows-this"


def status_for(machine, tls):
    """The status with which a machine's API server responds to a client. None if TLS fails."""
    try:
        with api.Connection(machine, tls) as connection:
            return connection.open("GET", "/api").status
    except api.Refusal as refusal:
        return refusal.status
    except ssl.SSLError:
        return None


class LifeCycle(Outages):
    """One run. The docstring of each step is its title in the report."""

    def steps(self):
        return [
            self.start,
            self.join,
            self.firewall,
            self.reload_firewall,
            self.move_address,
            self.reboot,
            self.damage_log,
            self.attack,
            self.change_settings,
            self.leave,
            self.rotate_ca,
            self.rotate_keys,
            self.recover_alone,
            self.restore,
        ]

    def attack(self):
        """A Service cannot take a member's address, and a pod cannot reach 127.0.0.1"""
        cluster = self.cluster
        cluster.until("the pods work", cluster.do_pods_work, pause=2)
        machine = cluster.members[-1]
        spec = {"externalIPs": [machine.address], "ports": [{"port": 2380}]}
        try:
            cluster.call("POST", f"{DEFAULT}/services", {"metadata": {"name": "x"}, "spec": spec})
            raise Failure("a Service has taken a peer port")
        except api.Refusal as refusal:
            require(refusal.status == 403, str(refusal))
        # The first setting is that of a `hostPort`. A pod can do the rest with raw packets.
        script = """
            echo 1 > /proc/sys/net/ipv4/conf/cni0/route_localnet
            pod="nsenter --net --target=$(pgrep httpd | head -1)"
            $pod sh -c 'echo 1 > /proc/sys/net/ipv4/conf/all/route_localnet'
            $pod ip address delete 127.0.0.1/8 dev lo
            reach() { $pod timeout 3 bash -c ': < /dev/tcp/127.0.0.1/6444' && echo yes || echo no; }
            reach
            # The node sets its rules again now and then.
            for _ in 1 2 3; do nft flush chain ip quorate inbound; reach; done
        """
        # Without the node's rules the attack must work, or the first attempt has shown nothing.
        guarded, *unguarded = machine.run("sh", "-c", script).split()
        require(guarded == "no", "a pod has reached the balancer")
        if "yes" not in unguarded:
            raise network.HarnessError("the attack fails without the rules too")

    def change_settings(self):
        """A refused argument reaches one API server, and a good one reaches all"""
        cluster = self.cluster
        cluster.kubectl("create", "secret", "generic", "kept", f"--from-literal=a={SECRET}")
        try:
            cluster.quorate("kubernetes", "set", "--arg=kube-apiserver:--wrong", seconds=300)
            raise Failure("an unknown flag was rolled out")
        except CommandError as error:
            require("unknown flag: --wrong" in str(error), str(error))
        logs = [one.path(f"{DATA}/kubernetes/logs/kube-apiserver.log") for one in cluster.servers()]
        require(sum("--wrong" in log.read_text() for log in logs) == 1, "not one server has tried")
        cluster.quorate("kubernetes", "set", "--arg=kube-apiserver:--event-ttl=2h", seconds=300)
        for one in cluster.servers():
            require("event-ttl=2h" in one.run("pgrep", "-a", "kube-apiserver"), "no new flag")
        self.settle()

    def leave(self):
        """`leave` drains the worker, and ends its rights and its watches"""
        cluster = self.cluster
        worker, server = cluster.members[-1], cluster.servers()[-1]
        self.deploy_near(worker)
        config = json.loads(worker.path(f"{DATA}/kubernetes/etc/kubelet.conf").read_text())
        stolen = api.credentials(config, cluster.work)
        # As a hostile worker would: a finalizer keeps its Node, and a watch outlasts its rights.
        with api.Connection(server, stolen, seconds=120) as connection:
            finalizer = {"metadata": {"finalizers": ["scenario.invalid/stay"]}}
            connection.call("PATCH", f"/api/v1/nodes/{worker.name}", finalizer)
            watch = connection.open("GET", "/api/v1/services?watch=1&timeoutSeconds=86400")
            cluster.members.remove(worker)
            said = worker.run("quorate", "leave", seconds=120)
            require("pods are evicted" in said, f"leave says: {said}")
            try:
                watch.read()
            except TimeoutError:
                raise Failure("the watch of the removed worker goes on") from None
            except api.ERRORS:
                pass
        cluster.until("its node has ended", lambda: worker.node.poll() is not None)
        cluster.until("the pod runs elsewhere", lambda: set(cluster.pods("one")) - {worker.name})
        cluster.call("DELETE", f"{APPS}/deployments/one")
        left = "pgrep -l 'httpd|dns'; ip -o l | grep 'cni0\\|probe'; ip route show proto 113"
        left += "; nft list tables"
        left = worker.run("sh", "-c", f"{left}; cd {DATA}/kubernetes && find pki etc -type f")
        require(not left, f"the worker still has: {left}")
        self.settle()
        statuses = [status_for(one, stolen) for one in cluster.servers()]
        require(statuses == [500] * 3, f"the removed worker gets {statuses}")

    def rotate_ca(self):
        """`rotate-ca` leaves Kubernetes running"""
        said = self.cluster.quorate("rotate-ca", "--grace=1s", seconds=120)
        require("keys of Kubernetes are unchanged" in said, f"rotate-ca says: {said}")
        self.settle()

    def rotate_keys(self):
        """After the theft of a control plane, two rotations end its keys"""
        cluster = self.cluster
        victim = cluster.servers()[-1]
        old = api.credentials(json.loads(victim.run("quorate", "kubeconfig")), cluster.work)
        self.power_off([victim])
        remove = ["remove-node", victim.name, "--force"]
        said = cluster.until("the member is removed", lambda: cluster.quorate(*remove))
        cluster.members.remove(victim)
        require("rotate-kubernetes-keys" in said, f"remove-node says: {said}")
        self.settle()
        cluster.until("its kubeconfig outlives it", lambda: status_for(SHARED, old) == 200, 20)
        try:
            cluster.quorate("rotate-kubernetes-keys")
            raise Failure("the keys were replaced while the thief could ask for them")
        except CommandError as error:
            require("rotate-ca --now" in str(error), str(error))
        cluster.quorate("rotate-ca", "--now", seconds=120)
        cluster.quorate("rotate-kubernetes-keys")
        self.settle()
        old.check_hostname, old.verify_mode = False, ssl.CERT_NONE
        statuses = [status_for(one, old) for one in cluster.servers()]
        require(statuses == [401] * 2, f"the old kubeconfig gets {statuses}")

    def recover_alone(self):
        """`recover` continues Kubernetes on the last machine"""
        cluster = self.cluster
        survivor, lost = cluster.members
        self.power_off([lost])
        cluster.members.remove(lost)
        survivor.stop()
        survivor.run("quorate", "recover", "--lost", lost.name, "--yes")
        survivor.start("start")
        self.settle()

    def restore(self):
        """`restore` brings the objects back on an empty disk"""
        (machine,) = self.cluster.members
        store = f"--endpoints=unix://{DATA}/kubernetes/store.socket"
        machine.run("etcdctl", store, "snapshot", "save", "backup.db")
        backup = machine.path(f"{network.HOME}/backup.db").read_bytes()
        require(SECRET.encode() not in backup, "the snapshot shows a Secret")
        machine.run("sh", "-c", "quorate kubernetes secrets-key > secrets.key")
        self.power_off([machine])
        machine.path(DATA).rename(machine.path(f"{DATA}.old"))
        machine.power_on()
        self.cluster.away = []
        machine.run("quorate", "restore", "backup.db", "--secrets-key=secrets.key")
        machine.start("start", "--kubernetes")
        self.settle()
        kept = self.cluster.kubectl("get", "secret", "kept", "--template={{.data.a|base64decode}}")
        require(kept.strip() == SECRET, "the Secret is lost")
