"""The steps of `--life-cycle` in which the network, the power or a disk fails."""

import os
import shutil
import signal
import socket
import time
import types

import api
import machine as network
from cluster import DEFAULT, SERVICE, Failure, require, workload
from machine import CommandError
from steps import APPS, Scenario

DATA = f"{network.HOME}/quorate-data"
# What a client knows of the cluster with `--api-address`.
SHARED = types.SimpleNamespace(address="10.77.0.100")
NODE_PORT, HOST_PORT = 30080, 8080
# Debian's `nftables.conf` begins with the same command.
RELOAD = """flush ruleset; add table inet filter
add chain inet filter forward { type filter hook forward priority 0; policy drop; }"""


def connects(address, port, seconds=1):
    socket.create_connection((address, port), seconds).close()
    return True


class Outages(Scenario):
    """The docstring of each step is its title in the report."""

    flags = [f"--api-address={SHARED.address}"]

    def firewall(self):
        """`status` names the paths that ufw blocks, and its advice opens them"""
        cluster, machine = self.cluster, self.cluster.servers()[1]
        spec = {"type": "NodePort", "ports": [{"port": 80, "nodePort": NODE_PORT}]}
        cluster.call("PATCH", f"{DEFAULT}/services/web", {"spec": spec})
        self.settle()
        shutil.copytree("/etc/ufw", machine.path("/etc/ufw"))
        machine.path("/etc/default").mkdir(exist_ok=True)
        shutil.copy("/etc/default/ufw", machine.path("/etc/default"))
        machine.run("sh", "-ec", "ufw --force reset; ufw allow 2380/tcp; ufw --force enable")

        def names_paths():
            said = cluster.quorate("status")
            wanted = [f"{machine.name}: {it} blocked" for it in ["API server", "kubelet", "DNS"]]
            wanted += ["are blocked\nhigh-availability: no"]
            require(all(words in said for words in wanted), said)
            # The node itself accepts pods in the forward chain.
            require("pod network" not in said, said)
            return said

        said = cluster.until("status names the paths", names_paths, seconds=40, pause=1)
        try:
            cluster.quorate("status", "--wait-ready", "--timeout=1s")
            raise Failure("--wait-ready succeeds although paths are blocked")
        except CommandError as error:
            require("are blocked" in str(error), str(error))
        machine.run("sh", "-ec", next(line for line in said.splitlines() if "ufw allow" in line))
        self.settle()
        for one in cluster.members * 20:
            cluster.until("the NodePort responds", lambda: connects(one.address, NODE_PORT, 5), 5)

    def reload_firewall(self):
        """After a reload of the firewall, Services and a `hostPort` respond again"""
        cluster, machine = self.cluster, self.cluster.servers()[1]
        deployment = workload("Deployment", "port", nodeName=machine.name)
        (container,) = deployment["spec"]["template"]["spec"]["containers"]
        container["ports"] = [{"containerPort": 80, "hostPort": HOST_PORT}]
        cluster.call("POST", f"{APPS}/deployments", deployment)
        pod = "nsenter --net --target=$(pgrep httpd | head -1)"
        script = f"for n in $(seq 20); do {pod} timeout 1 busybox wget -qO- {SERVICE}; done"

        def respond():
            return connects(machine.address, HOST_PORT) and machine.run("sh", "-ec", script)

        cluster.until("the ports respond", respond)
        for command in [RELOAD, "flush table ip kube-proxy"]:
            machine.run("nft", command)
            began, figures = time.monotonic(), self.report.figures
            cluster.until("the rules are back", respond, seconds=45)
            figures["rules"] = max(time.monotonic() - began, figures.get("rules", 0))
        cluster.call("DELETE", f"{APPS}/deployments/port")

    def move_address(self):
        """The API address leaves a holder that is frozen, cut off, or dead"""
        cluster = self.cluster
        frozen = self.await_holder()
        os.kill(frozen.node_pid(), signal.SIGSTOP)
        self.await_holder(but=frozen)
        # `nsenter` has stopped with its child, and passes this signal on.
        frozen.node.send_signal(signal.SIGCONT)
        alone = self.await_holder()
        others = [one for one in cluster.members if one is not alone]
        network.partition(alone, others)
        self.await_holder(but=alone)
        network.heal(alone, others)
        dead = self.await_holder()
        client = next(one for one in reversed(cluster.members) if one is not dead)
        client.path("/tmp/config").write_text(dead.run("quorate", "kubeconfig"))
        began = time.monotonic()
        self.power_off([dead])
        self.await_holder(but=dead)
        client.run("kubectl", "--kubeconfig=/tmp/config", "get", "--raw", DEFAULT)
        self.report.figures["address"] = time.monotonic() - began
        self.power_on([dead])

    def reboot(self):
        """After a reboot of all machines, Services respond, also without a default route"""
        machines = list(self.cluster.members)
        self.power_off(machines)
        self.power_on(machines)
        network.ip("route delete default", machines[-1])
        self.settle()
        machines[-1].run("busybox", "wget", "-qO-", SERVICE)

    def damage_log(self):
        """A control plane with a damaged log mends itself"""
        cluster, machine = self.cluster, self.cluster.servers()[-1]
        for name in ["damaged-entry", "later-entry"]:
            with api.Connection(machine, cluster.tls) as connection:
                connection.call("POST", f"{DEFAULT}/configmaps", {"metadata": {"name": name}})
            time.sleep(1)
        self.power_off([machine])
        logs = machine.path(DATA).glob("log.*")
        logs = [it for it in logs if b"damaged-entry" in it.read_bytes()]
        if not logs:
            raise network.HarnessError("no file of the log has the entry")
        logs[0].write_bytes(logs[0].read_bytes().replace(b"damaged-entry", b"damaged-entrx"))
        self.power_on([machine])
        self.settle()
        cluster.until("the cluster is highly available", cluster.is_highly_available)
        require("damaged" in machine.log.read_text(), "the node has not noticed the damage")
        with api.Connection(machine, cluster.tls) as connection:
            connection.call("GET", f"{DEFAULT}/configmaps/damaged-entry")

    def await_holder(self, but=None):
        """Waits until the API address serves on exactly one machine, and returns that."""
        cluster = self.cluster
        if not but:
            cluster.until("the cluster is highly available", cluster.is_highly_available)

        def holder():
            # A short timeout, because the kernel repeats a lost SYN only after a second.
            connects(SHARED.address, api.PORT, 0.2)
            show = ["ip", "address", "show", "to", SHARED.address]
            found = [one for one in cluster.servers() if one.run(*show)]
            require(len(found) == 1 and but not in found, f"on {[one.name for one in found]}")
            with api.Connection(SHARED, cluster.tls) as connection:
                connection.call("GET", DEFAULT)
            return found[0]

        # Without gratuitous ARP, this client would keep the old holder for longer.
        return cluster.until("one machine has the address", holder, seconds=12, pause=0.1)

    def settle(self):
        """Waits until `status` names no trouble, the Nodes are the members, and pods work."""
        cluster, since = self.cluster, time.time()

        def works():
            cluster.log_in()
            return cluster.are_programs_well() and cluster.are_nodes_ready(since)

        cluster.until("Kubernetes is ready", works, pause=1)
        cluster.until("the pods work", cluster.do_pods_work, pause=2)
