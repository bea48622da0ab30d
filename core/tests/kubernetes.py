#!/usr/bin/env python3
"""Runs a Kubernetes control plane on three nodes of quorate, and kills the leader under it.

    kubernetes.py build PEERS         builds Kubernetes and kwok from their Go modules (25 minutes)
    kubernetes.py run PEERS QUORATE   runs the test with the binary QUORATE (3 minutes)

Each node runs a kube-apiserver, a controller-manager and a scheduler, with `--pods no`. kwok
pretends to be the machines that run pods. Everything listens on loopback or on a Unix socket. The
test is too heavy for CI.

Exit status: 0 if everything held, 1 if something did not, 2 for wrong usage or missing programs.
"""

import base64
import http.client
import json
import os
import pathlib
import re
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import threading
import time

KUBERNETES, STAGING = "v1.36.3", "v0.36.3"
KWOK = "v0.8.0"
PROGRAMS = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl"]
MACHINES, PODS = 10, 200
# The port of each kube-apiserver. Its node's balancer has the next one.
API_PORTS = [16443, 16453, 16463]
# The peer port of each node. Clients use Unix sockets.
PORTS = [12380, 12390, 12400]
# Seconds after which a watch that is silent although objects change counts as dead.
SILENCE = 15


def build(peers):
    """Builds every program that `run` needs into the folder `peers`."""
    peers.mkdir(parents=True, exist_ok=True)
    env = os.environ | {"GOFLAGS": "-mod=mod", "CGO_ENABLED": "0"}

    def go(folder, *arguments):
        done = subprocess.run(
            ["go", *arguments], cwd=folder, env=env, check=True, stdout=subprocess.PIPE, text=True
        )
        return done.stdout

    with tempfile.TemporaryDirectory() as folder:
        module = pathlib.Path(folder, "go.mod")
        lines = ["module peers", "go 1.26.0", f"require k8s.io/kubernetes {KUBERNETES}"]
        module.write_text("\n".join(lines) + "\n")
        module_of_all = f"k8s.io/kubernetes@{KUBERNETES}"
        found = json.loads(go(folder, "mod", "download", "-json", module_of_all))
        # Kubernetes names its sibling modules at a version that no proxy serves.
        siblings = pathlib.Path(found["Dir"], "go.mod").read_text()
        siblings = sorted(set(re.findall(r"^\s*(k8s\.io/[a-z0-9-]+) v0\.0\.0$", siblings, re.M)))
        lines += [f"replace {name} => {name} {STAGING}" for name in siblings]
        module.write_text("\n".join(lines) + "\n")
        version = "k8s.io/component-base/version"
        flags = f"-s -w -X {version}.gitVersion={KUBERNETES} -X {version}.gitMajor=1"
        flags += f" -X {version}.gitMinor=36"
        for name in PROGRAMS:
            package = f"k8s.io/kubernetes/cmd/{name}"
            go(folder, "get", "-tool", f"{package}@{KUBERNETES}")
            go(folder, "build", "-ldflags", flags, "-o", str(peers.resolve() / name), package)
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "go.mod").write_text("module peers\ngo 1.26.0\n")
        package = "sigs.k8s.io/kwok/cmd/kwok"
        go(folder, "get", "-tool", f"{package}@{KWOK}")
        go(folder, "build", "-ldflags", "-s -w", "-o", str(peers.resolve() / "kwok"), package)
        source = go(folder, "list", "-m", "-f", "{{.Dir}}", "sigs.k8s.io/kwok").strip()
        stages = peers / "stages"
        stages.mkdir(exist_ok=True)
        for part in ["pod/fast", "node/fast", "node/heartbeat-with-lease"]:
            for file in pathlib.Path(source, "kustomize/stage", part).glob("*.yaml"):
                if file.name != "kustomization.yaml":
                    shutil.copyfile(file, stages / f"{part.replace('/', '-')}-{file.name}")


class Processes:
    """The started programs. Each has a process group and a log file of its own."""

    def __init__(self, folder):
        self.folder = folder
        self.running = {}

    def start(self, name, *command):
        with open(self.folder / f"{name}.log", "ab") as log:
            self.running[name] = subprocess.Popen(
                [str(part) for part in command], stdout=log, stderr=log, start_new_session=True
            )

    def end(self, name, how=signal.SIGTERM):
        process = self.running.pop(name)
        os.killpg(process.pid, how)
        process.wait(timeout=60)

    def end_all(self):
        for name in reversed(list(self.running)):
            try:
                self.end(name)
            except (ProcessLookupError, subprocess.TimeoutExpired):
                print(f"{name} had ended already, or did not end")

    def check(self):
        for name, process in self.running.items():
            if process.poll() is not None:
                tail = (self.folder / f"{name}.log").read_text(errors="replace")[-2000:]
                raise Failed(f"{name} ended with {process.returncode}:\n{tail}")

    def cost(self, name):
        """CPU seconds and written megabytes of a running program."""
        pid = self.running[name].pid
        times = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
        cpu = (int(times[11]) + int(times[12])) / os.sysconf("SC_CLK_TCK")
        io = pathlib.Path(f"/proc/{pid}/io").read_text()
        io = dict(line.split(": ") for line in io.splitlines())
        return cpu, int(io["write_bytes"]) / 1e6


class Failed(Exception):
    """Something did not hold."""


def until(what, seconds, condition, processes=None):
    """Waits until `condition` returns something true, and returns it. No process may end before."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        if processes:
            processes.check()
        try:
            if found := condition():
                return found
        except (OSError, http.client.HTTPException, subprocess.CalledProcessError):
            pass  # It does not answer yet.
        time.sleep(0.2)
    raise Failed(f"{what}: not within {seconds} s")


class Api:
    """A client of the kube-apiservers. It changes to the next one when it cannot connect."""

    def __init__(self, folder, kubeconfig):
        config = json.loads(kubeconfig)
        cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
        authority = base64.b64decode(cluster["certificate-authority-data"]).decode()
        parts = [user["client-certificate-data"], user["client-key-data"]]
        (folder / "admin.pem").write_bytes(b"".join(map(base64.b64decode, parts)))
        self.tls = ssl.create_default_context(cadata=authority)
        self.tls.load_cert_chain(folder / "admin.pem")
        self.server = 0

    def connect(self, timeout=30):
        server = self.server
        connection = http.client.HTTPSConnection(
            "127.0.0.1", API_PORTS[server], context=self.tls, timeout=timeout
        )
        try:
            connection.connect()
        except OSError:
            self.server = (server + 1) % len(API_PORTS)
            raise
        return connection

    def call(self, method, path, body=None, kind="application/json"):
        """The status and the JSON of an answer."""
        connection = self.connect()
        try:
            text = None if body is None else json.dumps(body)
            connection.request(method, path, text, {"Content-Type": kind})
            answer = connection.getresponse()
            text = answer.read()
            return answer.status, json.loads(text) if text.startswith(b"{") else text
        finally:
            connection.close()

    def create(self, path, body):
        status, answer = self.call("POST", path, body)
        if status not in (200, 201):
            raise Failed(f"POST {path}: {status} {answer}")

    def running_pods(self):
        status, answer = self.call("GET", "/api/v1/namespaces/default/pods")
        items = answer["items"] if status == 200 else []
        return sum(pod["status"].get("phase") == "Running" for pod in items)


class Watcher(threading.Thread):
    """Follows one object as informers do, and remembers each value that it saw."""

    def __init__(self, api, path, version):
        super().__init__(daemon=True)
        self.api, self.path, self.version = api, path, version
        self.seen, self.streams, self.ended = [], 0, False

    def run(self):
        while not self.ended:
            try:
                connection = self.api.connect(SILENCE)
            except OSError:
                time.sleep(0.1)
                continue
            try:
                self.streams += 1
                connection.request("GET", f"{self.path}?watch=1&resourceVersion={self.version}")
                for line in connection.getresponse():
                    event = json.loads(line)
                    if event["type"] == "ERROR":
                        raise OSError(event["object"])
                    self.version = event["object"]["metadata"]["resourceVersion"]
                    self.seen.append(int(event["object"]["data"]["number"]))
            except (OSError, http.client.HTTPException):
                time.sleep(0.1)
            finally:
                connection.close()


def socket_of(folder, number):
    """The socket at which a node serves its clients."""
    return folder / f"n{number}.socket"


def form_cluster(quorate, folder, processes, clients=None, flags=lambda number: []):
    """Forms a cluster of three nodes, with the lines that a user would type.

    `clients` has the address at which each node serves clients. By default that is a socket.
    `flags` returns the further flags of a node.
    """

    def node(number):
        client, peer = f"unix:{socket_of(folder, number)}", f"127.0.0.1:{PORTS[number]}"
        listen = ["--listen-client", clients[number] if clients else client, "--listen-peer", peer]
        home = ["--name", f"n{number}", "--data-dir", folder / f"n{number}"]
        return [*home, *listen, *flags(number)]

    def tell(*command):
        told = subprocess.run([quorate, *command], check=True, capture_output=True, text=True)
        return told.stdout

    processes.start("n0", quorate, "start", *node(0))
    first = ["--data-dir", str(folder / "n0")]
    until("the first node answers", 30, lambda: tell("status", *first), processes)
    for number in (1, 2):
        line = re.search(r"quorate join (\S+)", tell("add-node", *first)).group(1)
        processes.start(f"n{number}", quorate, "join", line, *node(number))
        address = f"127.0.0.1:{PORTS[number]}"
        joined = lambda: address in tell("status", *first)
        until(f"node {number} has joined", 60, joined, processes)
    until("three nodes vote", 180, lambda: "high-availability: yes" in tell("status", *first))
    return node


def leader(folder, quorate):
    """The number of the node that leads."""
    for number in range(len(PORTS)):
        command = [quorate, "status", "-o", "json", "--data-dir", folder / f"n{number}"]
        answered = subprocess.run(command, capture_output=True, text=True, timeout=10)
        if answered.returncode == 0:
            status = json.loads(answered.stdout)
            for node in status["nodes"]:
                if node["id"] == status["leader"]:
                    return int(node["name"].removeprefix("n"))
    raise Failed("no node says who leads")


def start_kwok(peers, folder, processes):
    stages = [f"--config={file}" for file in sorted((peers / "stages").glob("*.yaml"))]
    processes.start(
        "kwok",
        peers / "kwok",
        "--manage-all-nodes=true",
        "--node-lease-duration-seconds=40",
        "--cidr=10.244.0.0/16",
        f"--kubeconfig={folder}/n0/kubernetes/etc/admin.conf",
        *stages,
    )


def create_workload(api):
    room = {"cpu": "64", "memory": "256Gi", "pods": "110"}
    for number in range(MACHINES):
        name = f"machine-{number}"
        status = {"allocatable": room, "capacity": room}
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
        api.create("/api/v1/nodes", {"metadata": metadata, "status": status})
    labels = {"app": "many"}
    containers = [{"name": "none", "image": "none"}]
    template = {"metadata": {"labels": labels}, "spec": {"containers": containers}}
    spec = {"replicas": PODS, "selector": {"matchLabels": labels}, "template": template}
    deployment = {"metadata": {"name": "many"}, "spec": spec}
    api.create("/apis/apps/v1/namespaces/default/deployments", deployment)


def kill_leader_under_load(quorate, folder, processes, api, node):
    """Patches one object as fast as possible while the leader dies and comes back."""
    maps = "/api/v1/namespaces/default/configmaps"
    api.create(maps, {"metadata": {"name": "counter"}, "data": {"number": "0"}})
    _, listed = api.call("GET", maps)
    watcher = Watcher(api, maps, listed["metadata"]["resourceVersion"])
    watcher.start()
    acknowledged, errors, longest, last_version = [], 0, 0.0, 0
    began = last = time.monotonic()
    killed = back = None
    number = 0
    while time.monotonic() - began < 25:
        since = time.monotonic() - began
        if killed is None and since > 5:
            killed = leader(folder, quorate)
            processes.end(f"n{killed}", signal.SIGKILL)
        if back is None and since > 10:
            back = True
            processes.start(f"n{killed}", quorate, "start", "--existing", *node(killed))
        number += 1
        try:
            body = {"data": {"number": str(number)}}
            kind = "application/merge-patch+json"
            status, answer = api.call("PATCH", f"{maps}/counter", body, kind)
        except (OSError, http.client.HTTPException):
            status = 0
        if status != 200:
            errors += 1
            continue
        version = int(answer["metadata"]["resourceVersion"])
        if version <= last_version:
            raise Failed(f"the revision went from {last_version} to {version}")
        last_version = version
        acknowledged.append(number)
        longest, last = max(longest, time.monotonic() - last), time.monotonic()
    print(f"{len(acknowledged)} patches, {errors} errors, longest stall {longest:.2f} s")
    shown = lambda: watcher.seen and watcher.seen[-1] >= acknowledged[-1]
    until("the watch shows the last patch", SILENCE, shown)
    watcher.ended = True
    seen = [value for value in watcher.seen if value]
    if seen != sorted(set(seen)):
        raise Failed("the watch showed a change twice or in another order")
    if missed := set(acknowledged) - set(seen):
        raise Failed(f"the watch missed {len(missed)} acknowledged patches, first {min(missed)}")
    print(f"the watch saw all of them, in {watcher.streams} streams")
    _, counter = api.call("GET", f"{maps}/counter")
    if int(counter["data"]["number"]) < acknowledged[-1]:
        raise Failed("an acknowledged patch is lost")


def run(peers, quorate):
    needed = [peers / name for name in [*PROGRAMS, "kwok", "stages"]]
    missing = [str(path) for path in [*needed, quorate] if not path.exists()]
    if missing:
        print(f"missing: {', '.join(missing)}")
        print(f"`{sys.argv[0]} build {peers}` builds all programs but quorate")
        return 2
    folder = pathlib.Path(tempfile.mkdtemp(prefix="quorate-kubernetes-"))
    processes = Processes(folder)
    try:
        shared = ["--kubernetes", "--pods", "no", "--kubernetes-dir", peers]
        shared += ["--kubernetes-timers", "upstream"]
        flags = lambda number: [*shared, "--api-port", API_PORTS[number]]
        node = form_cluster(quorate, folder, processes, flags=flags)
        kubeconfig = [quorate, "kubeconfig", "--data-dir", folder / "n0"]
        api = Api(folder, subprocess.run(kubeconfig, check=True, capture_output=True).stdout)
        start_kwok(peers, folder, processes)
        namespace = "/api/v1/namespaces/default"
        until("the namespace exists", 60, lambda: api.call("GET", namespace)[0] == 200)
        began = time.monotonic()
        create_workload(api)
        until(f"{PODS} pods run", 180, lambda: api.running_pods() == PODS)
        costs = [processes.cost(f"n{number}") for number in range(3)]
        cpu, written = (sum(cost[part] for cost in costs) for part in (0, 1))
        print(f"{PODS} pods run after {time.monotonic() - began:.0f} s")
        print(f"the store took {cpu:.1f} s of CPU time and wrote {written:.0f} MB")
        kill_leader_under_load(quorate, folder, processes, api, node)
        scale = {"spec": {"replicas": PODS + 20}}
        path = "/apis/apps/v1/namespaces/default/deployments/many"
        scaled = lambda: api.call("PATCH", path, scale, "application/merge-patch+json")[0] == 200
        until("the deployment is scaled", 30, scaled)
        until("the new pods run", 120, lambda: api.running_pods() == PODS + 20)
        print("the controllers and the scheduler go on")
        processes.check()
    except Failed as error:
        print(f"failed: {error}\nlogs: {folder}")
        return 1
    finally:
        processes.end_all()
    shutil.rmtree(folder)
    print("everything held")
    return 0


def main():
    arguments = [pathlib.Path(argument) for argument in sys.argv[2:]]
    match sys.argv[1:2], arguments:
        case ["build"], [peers]:
            build(peers)
            return 0
        case ["run"], [peers, quorate]:
            return run(peers.resolve(), quorate.resolve())
    print(__doc__)
    return 2


if __name__ == "__main__":
    sys.exit(main())
