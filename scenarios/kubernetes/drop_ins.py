"""The scenario of `--drop-ins`: an operator's settings, registries and images on one machine."""

import gzip
import hashlib
import http.server
import json
import threading

import api
import images
import machine as network
from cluster import DEFAULT, SERVICE, require, workload
from steps import Scenario

FOLDER = f"{network.HOME}/quorate-data/kubernetes/images"
KUBELET = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n"
CRI = 'plugins."io.containerd.grpc.v1.cri"'
OCI = "application/vnd.oci.image"


def serve_registry(files):
    """Serves one image under all names, by plain HTTP. Returns the URL."""
    blobs = {}

    def add(kind, content):
        digest, kind = f"sha256:{hashlib.sha256(content).hexdigest()}", f"{OCI}.{kind}"
        blobs[digest] = kind, content
        return {"mediaType": kind, "digest": digest, "size": len(content)}

    layer = add("layer.v1.tar", images.archive(files))
    config = add("config.v1+json", images.config("pulled", [layer["digest"]], {}))
    manifest = json.dumps({"schemaVersion": 2, "config": config, "layers": [layer]})
    blobs["1"] = blobs[add("manifest.v1+json", manifest.encode())["digest"]]

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            kind, content = blobs[self.path.split("?")[0].split("/")[-1]]
            self.send_response_only(200)
            self.send_header("Content-Type", kind)
            self.send_header("Content-Length", len(content))
            self.end_headers()
            self.wfile.write(content if self.command == "GET" else b"")

        do_HEAD = do_GET

    server = http.server.ThreadingHTTPServer(("", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://{network.ROUTER}:{server.server_port}"


class DropIns(Scenario):
    """Each setting is judged by its effect."""

    flags = ["--node-labels=disk=ssd,row=7", "--node-taints=slow:PreferNoSchedule"]

    def steps(self):
        return [self.start, self.configure, self.import_images, self.refuse, self.extend, self.pull]

    def configure(self):
        """The Node has its labels and taints, and `kubernetes set` takes only good arguments"""
        cluster, path = self.cluster, "/api/v1/nodes/m1"
        cluster.log_in()
        for wrong in ["coredns:-nonsense", "kubelet:--kube-reserved=nonsense=1"]:
            command = f"! quorate kubernetes set --arg {wrong} 2>&1"
            said = cluster.members[0].run("sh", "-c", command, seconds=300)
            require("was undone" in said and "nonsense" in said, said)
        cluster.quorate("kubernetes", "set", "--arg=kubelet:--provider-id=x://1", seconds=300)
        cluster.call("DELETE", path)
        self.restart()
        wanted = {"disk", "row", "quorate/member", "node-role.kubernetes.io/control-plane"}

        def labeled():
            node = cluster.call("GET", path)
            return wanted <= set(node["metadata"]["labels"]) and node["spec"]

        spec = cluster.until("the new Node has its labels", labeled, pause=2)
        taints = [taint["key"] for taint in spec.get("taints", [])]
        require("slow" in taints and spec.get("providerID") == "x://1", str(spec))

    def import_images(self):
        """Archives are imported and pinned when they arrive, and a damaged one is named"""
        cluster, name = self.cluster, "scenario.invalid/a-name-of-more-than-forty-letters:1"
        cluster.log_in()
        whole = gzip.compress(images.image(name, images.busybox(cluster.work / "programs"), []))
        path = self.write(f"{FOLDER}/late.tar.gz", whole[: len(whole) // 2])
        self.write(f"{FOLDER}/other.tar", images.image("a.invalid/other:1", {"a": b""}, []))
        self.await_problems("late.tar.gz: ctr:")
        cluster.await_images(["a.invalid/other:1"])
        path.write_bytes(whole)
        cluster.await_images([name])
        cluster.quorate("ctr", "images", "remove", name)
        cluster.await_images([name])
        self.run_pod("imported", name)
        path.unlink()
        listed = ["ctr", "images", "list", f'name=="{name}"']
        cluster.until("the pin is gone", lambda: "pinned" not in cluster.quorate(*listed))

    def refuse(self):
        """`status` names each wrong drop-in with its program's message, and the API serves"""
        self.write("/etc/quorate/coredns.d/a.override", "no_such_plugin")
        self.write("/etc/quorate/kubelet.d/a.yaml", KUBELET + "maxPods: many")
        self.write("/etc/quorate/containerd.d/a.toml", "\n[open")
        foreign = self.write("/etc/quorate/containerd.d/b.toml", "")
        foreign.chmod(0o666)
        self.restart()
        self.await_problems("no_such_plugin", "maxPods", "a.toml has no effect: line 2", "chmod")
        foreign.unlink()
        wrong = f'{CRI}.containerd.default_runtime_name = "absent"'
        self.write("/etc/quorate/containerd.d/a.toml", wrong)
        self.restart()
        self.await_problems("default_runtime_name")
        self.cluster.until("the API serves", lambda: self.cluster.items("/api/v1/nodes"))

    def extend(self):
        """Drop-ins change the kubelet, containerd and DNS; a restart imports nothing again"""
        cluster = self.cluster
        runtime = f'{CRI}.containerd.runtimes.second.runtime_type = "io.containerd.runc.v2"'
        self.write("/etc/quorate/containerd.d/a.toml", runtime)
        self.write("/etc/quorate/kubelet.d/a.yaml", KUBELET + "maxPods: 42")
        self.write("/etc/quorate/coredns.d/a.override", "hosts {\n192.0.2.1 a.lan\nfallthrough\n}")
        self.write("/etc/quorate/coredns.d/a.server", "corp {\nhosts {\n192.0.2.2 b.corp\n}\n}")
        self.restart()
        cluster.until("all programs are well", cluster.are_programs_well, pause=2)
        second = {"metadata": {"name": "second"}, "handler": "second"}
        cluster.call("POST", "/apis/node.k8s.io/v1/runtimeclasses", second)
        self.run_pod("second", images.BUSYBOX, runtimeClassName="second")
        room = cluster.call("GET", "/api/v1/nodes/m1")["status"]["capacity"]["pods"]
        require(room == "42", f"the Node has room for {room} pods")
        names = {"a.lan": "192.0.2.1", "b.corp": "192.0.2.2"}
        names["web.default.svc.cluster.local"] = SERVICE
        names["kube-dns.kube-system.svc.cluster.local"] = "169.254.20.10"
        for name, address in names.items():
            said = cluster.kubectl("exec", "second", "--", "nslookup", "-type=a", name)
            require(address in said.partition("Name:")[2], f"DNS says {said}")
        imports = cluster.members[0].log.read_text().count("other.tar count=")
        require(imports == 1, f"other.tar was imported {imports} times")

    def pull(self):
        """A pod's image comes from a mirror that `certs.d` names, without a restart"""
        url = serve_registry(images.busybox(self.cluster.work / "programs"))
        self.write("/etc/containerd/certs.d/docker.io/hosts.toml", f'[host."{url}"]')
        self.run_pod("pulled", "mirrored:1")

    def write(self, name, content):
        return self.cluster.members[0].write(name, content)

    def restart(self):
        self.cluster.members[0].stop()
        self.cluster.members[0].start("start", "--existing")

    def await_problems(self, *parts):
        def are_named():
            said = self.cluster.members[0].run("sh", "-c", "quorate status || true")
            require(all(part in said for part in parts), said)
            return True

        self.cluster.until(f"`status` names {parts}", are_named, seconds=120, pause=2)

    def run_pod(self, name, image, **spec):
        cluster, spec = self.cluster, workload("Pod", name, **spec)["spec"]["template"]["spec"]
        spec["containers"][0] |= {"image": image, "imagePullPolicy": "IfNotPresent"}
        cluster.call("POST", f"{DEFAULT}/pods", {"metadata": {"name": name}, "spec": spec})
        path = f"{DEFAULT}/pods/{name}"
        cluster.until(f"the pod {name} runs", lambda: api.is_ready(cluster.call("GET", path)))
