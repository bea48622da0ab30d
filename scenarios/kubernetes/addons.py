"""The scenario of `--addons`: each add-on does its work on three control planes."""

import contextlib
import http.client
import json
import pathlib
import subprocess
import time

import addon_images
import images
from cluster import DEFAULT, Failure, require
from machine import CommandError
from steps import Scenario

ADDRESS = "10.77.0.200"
SHOP = pathlib.Path(__file__).with_name("shop.yaml").read_text()
POLICY = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: only-ingress}
spec:
  podSelector: {matchLabels: {app: shop}}
  ingress:
    - from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: quorate-ingress}}}]
"""
BROKEN = "---\napiVersion: v1\nkind: Service\nmetadata: {name: broken}\nspec: {ports: [{port: 0}]}"


def needs(typed):
    """The further programs of the host, each with its package."""
    return {"skopeo": "skopeo"} if typed.images == "real" else addon_images.TOOLS


def prepare(typed, work):
    """Builds the stand-in images. Real images are pulled, which needs the host's network."""
    programs = work / "programs"
    names = subprocess.check_output([programs / "quorate", "enable", "--images"], text=True).split()
    if typed.images == "real":
        images.pull(names, programs / "images")
    else:
        cache = (typed.cache or typed.build) / "addons"
        addon_images.write(names, typed.programs, cache, programs / "images/addons.tar")


def pages():
    """The pages of twelve requests from outside the cluster, all of which must succeed."""
    found = set()
    for _ in range(12):
        with contextlib.closing(http.client.HTTPConnection(ADDRESS, timeout=2)) as connection:
            connection.request("GET", "/")
            response = connection.getresponse()
            require(response.status == 200, f"the status is {response.status}")
            found.add(tuple(response.read().decode().split()))
    return found


class Addons(Scenario):
    """Each step judges what a user sees, and not only what `status` says."""

    def steps(self):
        return [
            self.start,
            self.enable_all,
            self.serve_page,
            self.measure_pods,
            self.enforce_policy,
            self.refuse_manifest,
            self.lose_announcer,
            self.rotate_keys,
            self.disable_all,
        ]

    def change(self, *arguments):
        return self.cluster.quorate(*arguments, seconds=320)

    def enable_shop(self, text):
        self.cluster.servers()[0].path("/tmp/shop.yaml").write_text(text)
        return self.change("enable", "/tmp/shop.yaml")

    def await_status(self, text):
        self.cluster.until(f"status says {text}", lambda: text in self.cluster.quorate("status"))

    def enable_all(self):
        """Storage, metrics, ingress and the load balancer become ready on three machines"""
        self.add_control_planes()
        self.await_nodes(since=0)
        self.cluster.await_images(self.cluster.quorate("enable", "--images").split())
        for waits in [["--no-wait"], []]:
            for addon in ["storage", f"load-balancer {ADDRESS}", "ingress", "metrics"]:
                self.change("enable", *addon.split(), *waits)

    def serve_page(self):
        """Pods serve pages from their volumes, through an Ingress, at one address"""
        self.enable_shop(SHOP)
        self.cluster.until("three pods respond", lambda: len(pages()) == 3)

    def measure_pods(self):
        """`kubectl top` shows all Nodes and the pods"""
        for kind, names in [("nodes", {"m1", "m2", "m3"}), ("pods", {"shop-0", "shop-2"})]:
            def are_shown():
                said = self.cluster.kubectl("top", kind)
                return names <= set(said.split()) and "unknown" not in said

            self.cluster.until(f"the {kind} have figures", are_shown, pause=3)

    def await_reach(self, count):
        """Waits until a pod that the policy does not name reaches this many pods of the shop."""
        cluster = self.cluster
        client = cluster.pods("web")["m1"]["metadata"]["name"]
        addresses = [pod["status"]["podIP"] for pod in cluster.pods("shop").values()]
        require(len(addresses) == 3, f"the shop has the pods {addresses}")
        script = "".join(f"timeout 2 wget -qO- {address};" for address in addresses) + "true"

        def reached():
            return set(cluster.kubectl("exec", client, "--", "sh", "-c", script).split())

        cluster.until(f"{count} pods are reached", lambda: len(reached()) == count, 60, pause=2)

    def enforce_policy(self):
        """`status` warns of a NetworkPolicy until the add-on enforces it, also after a reload"""
        cluster = self.cluster
        self.enable_shop(f"{SHOP}---{POLICY}")
        self.await_status("not enforced: default/only-ingress")
        self.await_reach(3)
        self.change("enable", "network-policy")
        require("NetworkPolicy" not in cluster.quorate("status"), "the warning stays")
        self.await_reach(0)
        cluster.members[1].run("nft", "flush", "ruleset")
        self.await_reach(0)
        cluster.until("the Ingress still passes", lambda: len(pages()) == 3)
        self.change("disable", "network-policy")
        self.await_reach(3)

    def refuse_manifest(self):
        """Wrong addresses and objects are refused with their reasons; the next revision prunes"""
        for line, reason in [
            (f"kubernetes set --api-address {ADDRESS}", "range of the load balancer"),
            ("enable load-balancer 192.0.2.1", "this machine's networks"),
        ]:
            said = self.cluster.servers()[0].run("sh", "-c", f"! quorate {line} 2>&1")
            require(reason in said, f"{line}: {said}")
        try:
            self.enable_shop(SHOP + BROKEN)
            raise Failure("the command has succeeded")
        except CommandError:
            self.await_status("must be between 1 and 65535")
        self.enable_shop(SHOP)
        left = self.cluster.items("/apis/networking.k8s.io/v1/networkpolicies")
        require(not left, f"{list(left)} is not pruned")

    def lose_announcer(self):
        """The machine with the address dies; pages are served, and its volume returns with it"""
        cluster = self.cluster
        cluster.until("pages are served", pages)
        (known,) = json.loads(subprocess.check_output(["ip", "-j", "neighbour", "show", ADDRESS]))
        victim = cluster.machines[int(known["lladdr"][-2:], 16) - 1]
        name, began = cluster.pods("shop")[victim.name]["metadata"]["name"], time.monotonic()
        self.power_off([victim])
        cluster.until("two pods serve all requests", lambda: len(pages()) == 2)
        self.report.figures["page"] = time.monotonic() - began
        self.await_status("shop (not ready)")
        self.power_on([victim])
        # Each start of a pod adds a line to its page.
        cluster.until("the page is back", lambda: any(it.count(name) > 1 for it in pages()))

    def rotate_keys(self):
        """After `rotate-kubernetes-keys` the Ingress still follows the pods"""
        cluster = self.cluster
        cluster.quorate("rotate-kubernetes-keys")
        cluster.until("the API serves", lambda: cluster.log_in() or cluster.pods("shop"))
        self.change("enable", "ingress")
        self.enable_shop(SHOP.replace("hostname >>", "echo new >>"))
        cluster.log_in()
        cluster.until("new pods serve", lambda: sum("new" in it for it in pages()) == 3)

    def disable_all(self):
        """`disable` deletes the pods and keeps the volumes; a deleted claim frees its directory"""
        cluster = self.cluster

        def volumes():
            folders = (one.path("/var/lib/quorate-volumes") for one in cluster.members)
            return [page for folder in folders for page in folder.glob("*/index.html")]

        for name in ["shop", "metrics", "ingress", "load-balancer"]:
            self.change("disable", name)
        require(len(volumes()) == 3, f"the volumes are {volumes()}")
        cluster.call("DELETE", f"{DEFAULT}/persistentvolumeclaims")
        cluster.until("the directories are gone", lambda: not volumes())
        cluster.until("no volume is left", lambda: not cluster.items("/api/v1/persistentvolumes"))
        self.change("disable", "storage")
        others = "/api/v1/pods?labelSelector=app!=web"
        cluster.until("the pods are gone", lambda: not cluster.items(others))
