"""The scenario: its steps in their order, and the figures that they measure."""

import json
import pathlib
import shutil
import subprocess
import time

import api
import images
import machine as network
import traffic
from cluster import DEFAULT, SERVICE, Cluster, require, workload
from machine import HarnessError
from record import SILENCE, Record

APPS = "/apis/apps/v1/namespaces/default"
JOBS = "/apis/batch/v1/namespaces/default/jobs"
SHARDS = 3
# Where the shards of the soak write, on each machine.
SOAK_REPORTS = "/var/lib/soak"


class Scenario:
    """One run. The docstring of each step is its title in the report."""

    # Further flags of the first start.
    flags = []

    def __init__(self, work, build, report):
        self.build, self.report = build, report
        self.cluster = Cluster(work, report.folder)
        self.record, self.traffic = Record(), None

    def steps(self):
        return [
            self.start,
            self.join,
            self.use_pods,
            self.kill_leader,
            self.partition_leader,
            self.restart_all,
            self.replace_machine,
            self.judge_traffic,
            self.soak,
        ]

    def start(self):
        """`quorate start --kubernetes` runs a pod on one machine"""
        network.create_switch()
        cluster = self.cluster
        first, began = cluster.boot(), time.monotonic()
        first.start("start", "--kubernetes", *self.flags)
        spec = {"clusterIP": SERVICE, "selector": {"app": "web"}, "ports": [{"port": 80}]}
        service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec}
        items = [workload("DaemonSet", "web"), service]
        both = {"apiVersion": "v1", "kind": "List", "items": items}
        apply = ["apply", "--validate=false", "-f-"]
        cluster.until("the API serves", lambda: cluster.kubectl(*apply, input=json.dumps(both)))

        def a_pod_runs():
            pods = json.loads(cluster.kubectl("get", "--raw", f"{DEFAULT}/pods"))["items"]
            return any(map(api.is_ready, pods))

        cluster.until("a pod runs", a_pod_runs)
        self.report.figures["first pod"] = time.monotonic() - began

    def join(self):
        """`add-node` and `join` add two control planes and a worker"""
        cluster = self.cluster
        self.add_control_planes()
        line = cluster.invite("--worker")
        cluster.boot(is_worker=True).start("join", line, "--worker")
        cluster.until("all Nodes are ready", lambda: cluster.are_nodes_ready(since=0))

    def use_pods(self):
        """Pods reach pods on other machines, a Service and DNS; `logs` and `exec` work"""
        self.await_web_pods()
        self.start_traffic()

    def kill_leader(self):
        """The leader's machine loses power and cable"""
        cluster, record = self.cluster, self.record
        victim = cluster.until("the store has a leader", cluster.leader)
        self.deploy_near(victim)
        if cluster.leader() is not victim:
            raise HarnessError("the leader has changed without a fault: is the host overloaded?")

        began = record.now()
        self.power_off([victim])
        cluster.until("the pod runs elsewhere", lambda: set(cluster.pods("one")) - {victim.name})
        ended = record.now()
        stalls = [record.stall(one.name, began, ended) for one in cluster.servers()]
        self.report.figures |= {"stall": max(stalls), "pod moves": ended - began}
        cluster.call("DELETE", f"{APPS}/deployments/one")
        self.power_on([victim])
        self.recover()

    def partition_leader(self):
        """A partition cuts the leader's machine off from the others"""
        cluster, record = self.cluster, self.record
        victim = cluster.until("the store has a leader", cluster.leader)
        cluster.away = [victim]
        record.note_fault("partition", [victim.name])
        network.partition(victim, cluster.present())
        began = record.now()
        self.await_updates()
        node = f"/api/v1/nodes/{victim.name}"
        cluster.until("its Node is not ready", lambda: not api.is_ready(cluster.call("GET", node)))
        taken = record.acknowledged(victim.name, since=began)
        require(not taken, f"{victim.name} acknowledged {len(taken)} updates without a quorum")
        network.heal(victim, cluster.present())
        record.note_fault("heal-network", [victim.name])
        cluster.away = []
        self.recover()

    def restart_all(self):
        """All machines go off and on"""
        machines = list(self.cluster.members)
        self.power_off(machines)
        self.power_on(machines)
        self.recover()

    def replace_machine(self):
        """A dead machine is removed, and a new one joins"""
        cluster = self.cluster
        # The clients' certificate is from the first machine, and would lose its rights with it.
        victim = cluster.servers()[-1]
        self.power_off([victim])
        remove = ["remove-node", victim.name, "--force"]
        cluster.until("the member is removed", lambda: cluster.quorate(*remove))
        cluster.members.remove(victim)
        cluster.until("its Node is gone", lambda: victim.name not in cluster.items("/api/v1/nodes"))
        line = cluster.invite()
        machine = cluster.boot()
        machine.start("join", line)
        self.traffic.add(machine)
        self.recover()

    def judge_traffic(self):
        """No acknowledged update is lost, no watch is silent, and living Nodes stay ready"""
        record = self.record
        self.traffic.stop_writing()
        time.sleep(SILENCE)
        for machine in self.cluster.servers():
            self.traffic.read(machine)
        if self.traffic.crashes or not record.polls:
            raise HarnessError(f"a client has not done its work: {self.traffic.crashes!r}")
        found = {
            "not ready": record.wrongly_not_ready(),
            "lost": record.lost(),
            "silent": record.silent_watches(),
            "wrong events": record.wrong_events,
        }
        self.report.figures |= {name: len(cases) for name, cases in found.items()}
        self.report.figures["updates"] = len(record.acknowledged())
        judged = self.write_history()
        wrong = [f"{name}: {cases[:10]}" for name, cases in found.items() if cases]
        require(not wrong, "; ".join(wrong))
        require(judged.returncode != 1, f"check --model set: {judged.stdout[-500:]}")
        if judged.returncode != 0:
            raise HarnessError(f"check has no verdict: {(judged.stdout + judged.stderr)[-500:]}")

    def soak(self):
        """The soak's Indexed Job runs in three shards"""
        cluster = self.cluster
        chaos = images.image(images.CHAOS, images.with_libraries(self.build / "chaos"), ["chaos"])
        (cluster.work / "programs/images/chaos.tar").write_bytes(chaos)
        cluster.await_images([images.CHAOS])
        for machine in cluster.members:
            machine.path(SOAK_REPORTS).mkdir()
            machine.path(SOAK_REPORTS).chmod(0o777)
        name = cluster.call("POST", JOBS, self.soak_job())["metadata"]["name"]

        def outcome():
            conditions = cluster.call("GET", f"{JOBS}/{name}")["status"].get("conditions", [])
            return {one["type"] for one in conditions} & {"Complete", "Failed"}

        ended = cluster.until("the Job ends", outcome, seconds=900, pause=2)
        said = cluster.kubectl("logs", f"--selector=job-name={name}", "--prefix", "--tail=50")
        (self.report.folder / "soak.log").write_text(said)
        require(ended == {"Complete"}, "the Job has failed: see soak.log")
        shards = [path for one in cluster.members for path in one.path(SOAK_REPORTS).glob("*/*")]
        indexes = sorted({path.name for path in shards})
        require(indexes == [str(index) for index in range(SHARDS)], f"the shards are {indexes}")
        merge = [self.build / "reports", "merge", *shards, "--out", self.report.folder / "soak"]
        merged = subprocess.run(merge, capture_output=True, text=True)
        require(merged.returncode == 0, f"reports merge: {merged.stderr[-500:]}")

    def soak_job(self):
        """`soak-job.yaml` with this run's image, and made small enough for one host."""
        text = pathlib.Path(__file__).resolve().parents[1].joinpath("soak-job.yaml").read_text()
        convert = ["create", "--dry-run=client", "--validate=false", "-o", "json", "-f-"]
        job = json.loads(self.cluster.kubectl(*convert, input=text))
        job["spec"] |= {"completions": SHARDS, "parallelism": SHARDS}
        pod = job["spec"]["template"]["spec"]
        pod["volumes"] = [{"name": "reports", "hostPath": {"path": SOAK_REPORTS}}]
        (container,) = pod["containers"]
        container |= {"image": images.CHAOS, "imagePullPolicy": "Never"}
        container["resources"]["requests"] = {"cpu": "100m", "memory": "256Mi"}
        report = [word for word in container["args"] if word.startswith("--report")]
        container["args"] = ["smoke", "--seeds=1..13", f"--shard=$(SHARD)/{SHARDS}", "--jobs=1"]
        container["args"] += report
        return job

    def add_control_planes(self):
        cluster = self.cluster
        for _ in range(2):
            line = cluster.invite()
            machine, began = cluster.boot(), time.monotonic()
            machine.start("join", line)
            cluster.until("it is a member", lambda: machine.run("quorate", "status"))
        cluster.log_in()
        cluster.until("the cluster is highly available", cluster.is_highly_available)
        self.report.figures["highly available"] = time.monotonic() - began

    def start_traffic(self):
        cluster = self.cluster
        with api.Connection(cluster.servers()[0], cluster.tls) as connection:
            traffic.prepare(connection)
        self.traffic = traffic.Traffic(self.record, cluster.tls)
        for machine in cluster.servers():
            self.traffic.add(machine)
        self.recover()

    def await_nodes(self, since):
        cluster = self.cluster
        cluster.until("all Nodes are ready", lambda: cluster.are_nodes_ready(since), pause=1)

    def await_web_pods(self):
        self.cluster.until("the pods work", self.cluster.do_pods_work, pause=2)

    def deploy_near(self, machine):
        """Runs the Deployment `one`, whose pod prefers this machine."""
        cluster = self.cluster
        near = {"key": "metadata.name", "operator": "In", "values": [machine.name]}
        preferred = [{"weight": 100, "preference": {"matchFields": [near]}}]
        affinity = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
        deployment = workload("Deployment", "one", affinity=affinity)
        cluster.call("POST", f"{APPS}/deployments", deployment)
        cluster.until("the pod runs there", lambda: machine.name in cluster.pods("one"))

    def power_off(self, machines):
        self.record.note_fault("kill", [one.name for one in machines])
        self.cluster.away = machines
        for machine in machines:
            machine.unplug()
        for machine in machines:
            machine.power_off()

    def power_on(self, machines):
        self.record.note_fault("start", [one.name for one in machines])
        for machine in machines:
            machine.power_on()
            machine.start("start", "--existing")
        self.cluster.away = []

    def await_updates(self):
        """Waits until each present server has acknowledged a new update."""
        cluster, record, since = self.cluster, self.record, self.record.now()
        for name in [one.name for one in cluster.servers()]:
            cluster.until(f"{name} takes updates", lambda: record.acknowledged(name, since))

    def recover(self):
        """Waits until everything works. From then on all members count as healthy."""
        cluster, since = self.cluster, time.time()
        cluster.until("all programs are well", cluster.are_programs_well, pause=1)
        cluster.until("the cluster is highly available", cluster.is_highly_available, pause=1)
        self.await_nodes(since)
        self.await_web_pods()
        self.await_updates()
        for machine in cluster.members:
            self.record.note_healthy(machine.name)
        # A watch is judged only while its server is healthy, so that state has to last.
        time.sleep(SILENCE + 5)
        self.await_nodes(since)
        memories = zip(*(one.node_memory() for one in cluster.members))
        for name, values in zip(["memory", "anonymous"], memories):
            self.report.figures[name] = max(*values, self.report.figures.get(name, 0))

    def write_history(self):
        """Writes the clients' history, and lets `check` judge it and draw its page."""
        history, page = (self.report.folder / f"history.{end}" for end in ["jsonl", "html"])
        history.write_text("".join(json.dumps(event) + "\n" for event in self.record.history()))
        check = [self.build / "check", "--model=set", f"--report={page}", history]
        return subprocess.run(check, capture_output=True, text=True)

    def keep_evidence(self):
        """Saves the logs of the programs, and the history of a run that has ended early."""
        for machine in self.cluster.machines:
            for log in machine.path(f"{network.HOME}/quorate-data/kubernetes/logs").glob("*.log"):
                shutil.copy(log, self.report.folder / f"{machine.name}-{log.name}")
        if self.record.updates and not self.record.reads:
            self.write_history()
