"""The scenario of `--conformance`: upstream's tests on one control plane and two workers."""

import json
import subprocess

import host
import images
import machine as network
import stand_ins
from cluster import require
from machine import HarnessError
from steps import Scenario
from upstream import Upstream

# Most tests wait, so far more of them run at once than the host has processors.
PROCESSES = 20


def needs(typed):
    """The further programs of the host, each with its package."""
    if typed.images == "real":
        return {"go": "golang", "skopeo": "skopeo"}
    return {"go": "golang", "cc": "gcc", "etcd": "etcd (conda-forge)"} | stand_ins.TOOLS


def prepare(typed, work):
    """Builds the suite and its images. This needs the host's network."""
    programs = work / "programs"
    version = subprocess.check_output([programs / "kubelet", "--version"], text=True).split()[-1]
    upstream = Upstream(typed.cache or typed.build / "conformance", version)
    for name in ["ginkgo", "e2e.test"]:
        (work / name).symlink_to(upstream.program(name))
    if typed.images == "real":
        images.pull(stand_ins.names(upstream), programs / "images")
    else:
        stand_ins.write(upstream, typed.programs, programs / "images")
    wanted = {"focus": typed.focus, "count": upstream.test_count()}
    wanted["images"] = list(stand_ins.names(upstream))
    (work / "wanted.json").write_text(json.dumps(wanted))


def outcomes(suite):
    """The state, the seconds and the message of each test that ginkgo has selected, by its name."""
    found = {}
    for spec in suite["SpecReports"]:
        name = " ".join([*(spec["ContainerHierarchyTexts"] or []), spec["LeafNodeText"]])
        # A test that skips itself has a message, and one that was not selected has none.
        message = spec.get("Failure", {}).get("Message", "")
        if spec["LeafNodeType"] == "It" and (spec["State"] != "skipped" or message):
            found[name] = spec["State"], spec["RunTime"] / 1e9, " ".join(message.split())[:400]
    return found


class Conformance(Scenario):
    """Each test runs once. A test that is skipped has not passed."""

    def __init__(self, work, build, report):
        super().__init__(work, build, report)
        self.wanted = json.loads((work / "wanted.json").read_text())

    def steps(self):
        return [self.start, self.test]

    def start(self):
        """A control plane and two workers are ready, and have imported the folder of images"""
        network.create_switch()
        cluster = self.cluster
        cluster.boot().start("start", "--kubernetes")
        cluster.until("the API serves", lambda: cluster.kubectl("get", "--raw=/readyz"), pause=2)
        for _ in range(2):
            line = cluster.invite("--worker")
            cluster.boot(is_worker=True).start("join", line, "--worker")
        cluster.log_in()
        self.await_nodes(since=0)
        # A control plane without CPU time deletes namespaces more slowly than the tests make them.
        cluster.kubectl("taint", "node", "m1", "node-role.kubernetes.io/control-plane:NoSchedule")
        for cgroups in [host.cgroups(cluster.work), cluster.members[0].cgroups]:
            host.weigh(cgroups, 4)
        cluster.await_images(self.wanted["images"])

    def test(self):
        """The conformance tests pass"""
        work, folder, focus = self.cluster.work, self.report.folder, self.wanted["focus"]
        (work / "kubeconfig").write_text(self.cluster.quorate("kubeconfig"))
        command = [work / "ginkgo", f"--procs={PROCESSES}", "--label-filter=Conformance"]
        command += [f"--focus={pattern}" for pattern in focus]
        command += ["--timeout=3h", "--no-color", "--silence-skips", "-v", f"--output-dir={work}"]
        command += ["--json-report=ginkgo.json", work / "e2e.test", "--"]
        command += [f"--kubeconfig={work}/kubeconfig", f"--kubectl-path={work}/programs/kubectl"]
        command += ["--disable-log-dump"]
        environment = {"HOME": work, "PATH": f"{work}/programs:{host.SYSTEM_PATH}", "GOGC": "400"}
        with (folder / "e2e.log").open("w") as log:
            done = subprocess.run(command, env=environment, stdout=log, stderr=log)
        (suite,) = json.loads((work / "ginkgo.json").read_text())
        found = outcomes(suite)
        with (folder / "tests.log").open("w") as log:
            for name, (state, seconds, message) in sorted(found.items()):
                print(f"{state} {seconds:4.0f} s  {name}  {message}", file=log)
        count = suite["PreRunStats"]["SpecsThatWillRun"] if focus else self.wanted["count"]
        passed = sum(state == "passed" for state, *_ in found.values())
        self.report.figures |= {"tests": count, "passed": passed}
        if count == 0:
            raise HarnessError("--focus selects no test")
        require(passed == count, f"{passed} of {count} have passed: see tests.log and e2e.log")
        require(done.returncode == 0, "the suite has failed outside its tests: see e2e.log")
