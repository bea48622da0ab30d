"""The cluster as an operator handles it: by commands on its machines, and through its API."""

import datetime
import json
import time

import api
import images
from machine import CommandError, Machine

# Far longer than any step takes on a machine that is not overloaded, in seconds.
BOUND = 300
SERVICE = "10.96.0.80"
DEFAULT = "/api/v1/namespaces/default"


class Failure(Exception):
    """The cluster has not done what it must."""


def require(holds, otherwise):
    if not holds:
        raise Failure(otherwise)


def workload(kind, app, **pod):
    """A DaemonSet or a Deployment of web servers that respond with the name of their pod."""
    serve = "hostname > /index.html; echo serving; exec httpd -f -h /"
    container = {"name": "web", "image": images.BUSYBOX, "imagePullPolicy": "Never"}
    pod |= {"containers": [container | {"command": ["sh", "-c", serve]}]}
    pod |= {"terminationGracePeriodSeconds": 1}
    labels = {"app": app}
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": app}, "spec": spec}


class Cluster:
    """The members, and the ways to ask them."""

    def __init__(self, work, logs):
        self.work, self.logs = work, logs
        self.members, self.tls = [], None
        # Every machine that ever ran, for its logs.
        self.machines = []
        # The members that a fault keeps away from the others.
        self.away = []

    def present(self):
        return [one for one in self.members if one not in self.away]

    def servers(self):
        """The present machines that run an API server."""
        return [one for one in self.present() if not one.is_worker]

    def boot(self, is_worker=False):
        """Boots the next machine."""
        machine = Machine(len(self.machines) + 1, self.work, self.logs, is_worker)
        self.machines.append(machine)
        machine.power_on()
        self.members.append(machine)
        return machine

    def invite(self, *options):
        """Runs `add-node` and returns the join line."""
        said = self.until("add-node", lambda: self.quorate("add-node", *options))
        return said.split("quorate join ")[1].split()[0]

    def quorate(self, *arguments, **options):
        return self.servers()[0].run("quorate", *arguments, **options)

    def kubectl(self, *arguments, **options):
        return self.quorate("kubectl", *arguments, **options)

    def log_in(self):
        """Gets the credentials of an administrator from `quorate kubeconfig`."""
        self.tls = api.credentials(json.loads(self.quorate("kubeconfig")), self.work)

    def call(self, method, path, body=None):
        with api.Connection(self.servers()[0], self.tls) as connection:
            return connection.call(method, path, body)

    def items(self, path):
        """The objects of a list by their names."""
        return {one["metadata"]["name"]: one for one in self.call("GET", path)["items"]}

    def pods(self, app):
        """The ready pods of an app by the names of their machines."""
        pods = self.items(f"{DEFAULT}/pods?labelSelector=app={app}").values()
        return {pod["spec"]["nodeName"]: pod for pod in pods if api.is_ready(pod)}

    def leader(self):
        """The machine that leads the store."""
        status = json.loads(self.quorate("status", "-o", "json"))
        names = [node["name"] for node in status.get("nodes", []) if node["id"] == status["leader"]]
        return next((one for one in self.members if one.name in names), None)

    def until(self, what, condition, seconds=BOUND, pause=0.5):
        """Repeats `condition` until it returns something and raises no error, and returns that."""
        deadline, last = time.monotonic() + seconds, ""
        while time.monotonic() < deadline:
            for machine in self.members:
                ended = machine.node and machine.node.poll() is not None
                require(not ended, f"quorate has ended on {machine.name}: see {machine.log.name}")
            try:
                if found := condition():
                    return found
                last = ""
            except (*api.ERRORS, CommandError, Failure) as error:
                last = f" ({error})"
            time.sleep(pause)
        raise Failure(f"not within {seconds} s: {what}{last}")

    def await_images(self, names):
        """Waits until every member has imported these images, and has pinned them."""
        pinned = ["ctr", "images", "list", "--quiet", 'labels."io.cri-containerd.pinned"==pinned']

        def have_all():
            lists = (one.run("quorate", *pinned).split() for one in self.members)
            return all(set(names) <= set(listed) for listed in lists)

        self.until("the images are imported", have_all, pause=2)

    def is_highly_available(self):
        for machine in self.servers():
            with api.Connection(machine, self.tls) as connection:
                connection.open("GET", "/readyz")
        return "high-availability: yes" in self.quorate("status")

    def are_programs_well(self):
        state = json.loads(self.quorate("status", "-o", "json"))["kubernetes"]
        require(not state["troubles"], "; ".join(state["troubles"]))
        return state["api_servers_ready"] == state["api_servers"]

    def are_nodes_ready(self, since):
        """Whether the Nodes are the members, are ready, and have reported since a Unix time."""
        nodes = self.items("/api/v1/nodes")
        leases = self.items("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases")
        require(set(nodes) == {one.name for one in self.members}, f"the Nodes are {sorted(nodes)}")
        for name, node in nodes.items():
            require(api.is_ready(node) and name in leases, f"{name} is not ready")
            renewed = datetime.datetime.fromisoformat(leases[name]["spec"]["renewTime"])
            require(renewed.timestamp() > since, f"the kubelet of {name} is silent")
        return True

    def do_pods_work(self):
        """From a pod on each machine: all other pods, the Service, DNS, `exec` and `logs`."""
        pods = self.pods("web")
        require(set(pods) == {one.name for one in self.members}, f"pods run on {sorted(pods)}")
        names = {pod["metadata"]["name"] for pod in pods.values()}
        addresses = " ".join(pod["status"]["podIP"] for pod in pods.values())
        # The Service misses one of four pods in 60 requests once in eight million times.
        script = (
            f"for ip in {addresses}; do timeout 5 wget -qO- $ip; done; echo ===;"
            f"for n in $(seq 60); do timeout 5 wget -qO- {SERVICE}; done; echo ===;"
            "nslookup -type=a web.default.svc.cluster.local"
        )
        for machine, pod in pods.items():
            name = pod["metadata"]["name"]
            said = self.kubectl("exec", name, "--", "sh", "-ec", script)
            direct, served, resolved = (part.split() for part in said.split("==="))
            require(set(direct) == names, f"the pod on {machine} reaches {direct}")
            require(set(served) == names, f"on {machine} the Service leads to {set(served)}")
            require(SERVICE in resolved, f"on {machine} DNS says {resolved}")
            require("serving" in self.kubectl("logs", name), f"the pod on {machine} has no log")
        return True
