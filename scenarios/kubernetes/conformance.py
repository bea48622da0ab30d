"""The scenario of `--conformance`: upstream's tests on one control plane and two workers."""

import json
import subprocess

import host
import images
import machine as network
import stand_ins
from cluster import Cluster, require
from machine import HarnessError
from steps import Scenario
from upstream import Upstream

# Most tests wait, so far more of them run at once than the host has processors.
PROCESSES = 20
# The labels of each cluster's tests, and how many of them run at once.
WHOLE = [("Conformance", PROCESSES)]
SPLIT = [
    ("Conformance && !Serial", PROCESSES),
    ("Conformance && Serial && sig-scheduling", 1),
    ("Conformance && Serial && !sig-scheduling", 1),
]
CONTROL_PLANE = "node-role.kubernetes.io/control-plane:NoSchedule"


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
    wanted["shards"] = SPLIT if typed.split else WHOLE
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
        self.clusters = [Cluster(work, report.folder) for _ in self.wanted["shards"]]
        for cluster in self.clusters:
            # All machines share one switch, so their numbers must differ.
            cluster.machines = self.cluster.machines

    def steps(self):
        return [self.start, self.test, self.check_status]

    def start(self):
        """A control plane and two workers are ready, and have imported the folder of images"""
        network.create_switch()
        for cluster in self.clusters:
            # A control plane that lacks CPU time deletes namespaces more slowly than the tests
            # create them, and a test times out. So it has a higher weight, and no pods.
            first = cluster.boot()
            host.weigh(first.cgroups, 4)
            first.start("start", "--kubernetes", "--node-taints", CONTROL_PLANE)
        host.weigh(host.cgroups(self.cluster.work), 4)
        for cluster in self.clusters:
            cluster.until("the API serves", lambda: cluster.kubectl("get", "--raw=/readyz"))
            for _ in range(2):
                line = cluster.invite("--worker")
                cluster.boot(is_worker=True).start("join", line, "--worker")
        for cluster in self.clusters:
            cluster.log_in()
            cluster.until("all Nodes are ready", lambda: cluster.are_nodes_ready(since=0))
            cluster.await_images(self.wanted["images"])

    def test(self):
        """The conformance tests pass"""
        shards = zip(self.clusters, self.wanted["shards"])
        runs = [self.start_ginkgo(cluster, *shard) for cluster, shard in shards]
        statuses = [process.wait() for process, _ in runs]
        suites = [json.loads(result.read_text())[0] for _, result in runs]
        found = {name: outcome for suite in suites for name, outcome in outcomes(suite).items()}
        with (self.report.folder / "tests.log").open("w") as log:
            for name, (state, seconds, message) in sorted(found.items()):
                print(f"{state} {seconds:4.0f} s  {name}  {message}", file=log)
        selected = sum(suite["PreRunStats"]["SpecsThatWillRun"] for suite in suites)
        count = selected if self.wanted["focus"] else self.wanted["count"]
        passed = sum(state == "passed" for state, *_ in found.values())
        self.report.figures |= {"tests": count, "passed": passed}
        if count == 0:
            raise HarnessError("--focus selects no test")
        require(passed == count, f"{passed} of {count} have passed: see tests.log")
        require(not any(statuses), "the suite has failed outside its tests: see e2e-*.log")

    def check_status(self):
        """`status` names no problem afterwards"""
        for cluster in self.clusters:
            cluster.until("all programs are well", cluster.are_programs_well, pause=2)

    def start_ginkgo(self, cluster, labels, processes):
        """Returns the process, and the file that it will write its results to."""
        work, name = cluster.work, f"e2e-{cluster.members[0].name}"
        home = work / name
        home.mkdir()
        (home / "kubeconfig").write_text(cluster.quorate("kubeconfig"))
        command = [work / "ginkgo", f"--procs={processes}", f"--label-filter={labels}"]
        command += [f"--focus={pattern}" for pattern in self.wanted["focus"]]
        command += ["--timeout=3h", "--no-color", "--silence-skips", "-v", f"--output-dir={home}"]
        command += ["--json-report=results.json", work / "e2e.test", "--", "--disable-log-dump"]
        command += [f"--kubeconfig={home}/kubeconfig", f"--kubectl-path={work}/programs/kubectl"]
        environment = {"HOME": home, "PATH": f"{work}/programs:{host.SYSTEM_PATH}", "GOGC": "400"}
        with (self.report.folder / f"{name}.log").open("w") as log:
            process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        return process, home / "results.json"
