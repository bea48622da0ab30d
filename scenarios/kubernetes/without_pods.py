"""The scenario of `--pods no`: three control planes, and Nodes that exist only as objects."""

import machine as network
from cluster import DEFAULT, workload
from steps import APPS, Scenario

NODES, PODS, MORE_PODS = 10, 200, 20


class WithoutPods(Scenario):
    """No kubelet runs, so a pod counts when the scheduler has bound it to a Node."""

    def steps(self):
        return [self.start, self.schedule, self.kill_leader, self.scale, self.judge_traffic]

    def start(self):
        """`quorate start --kubernetes --pods no` and `join` make three control planes"""
        network.create_switch()
        timers = ["--kubernetes-timers", "upstream"]
        self.cluster.boot().start("start", "--kubernetes", "--pods", "no", *timers)
        self.cluster.until("the API serves", lambda: self.cluster.kubectl("get", "--raw=/readyz"))
        self.add_control_planes()

    def schedule(self):
        """The controllers create 200 pods, and the scheduler binds them to ten Nodes"""
        room = {"cpu": "64", "memory": "256Gi", "pods": "110"}
        status = {"allocatable": room, "capacity": room}
        for number in range(NODES):
            node = {"metadata": {"name": f"object-{number}"}, "status": status}
            self.cluster.call("POST", "/api/v1/nodes", node)
        # A Node without a kubelet is tainted as not ready.
        deployment = workload("Deployment", "many", tolerations=[{"operator": "Exists"}])
        deployment["spec"]["replicas"] = PODS
        self.cluster.call("POST", f"{APPS}/deployments", deployment)
        self.await_pods(PODS)
        self.start_traffic()

    def kill_leader(self):
        """The leader's machine loses power and cable, and comes back"""
        cluster, record = self.cluster, self.record
        victim, began = cluster.until("the store has a leader", cluster.leader), record.now()
        self.power_off([victim])
        self.await_updates()
        stalls = [record.stall(one.name, began, record.now()) for one in cluster.servers()]
        self.report.figures["stall"] = max(stalls)
        self.power_on([victim])
        self.recover()

    def scale(self):
        """The controllers and the scheduler go on"""
        scale = "PATCH", f"{APPS}/deployments/many", {"spec": {"replicas": PODS + MORE_PODS}}
        self.cluster.until("the Deployment is scaled", lambda: self.cluster.call(*scale))
        self.await_pods(PODS + MORE_PODS)

    def judge_traffic(self):
        """No acknowledged update is lost, and no watch is silent"""
        try:
            super().judge_traffic()
        finally:
            # No member has a Node, so this figure has measured nothing.
            self.report.figures.pop("not ready", None)

    def await_pods(self, count):
        def are_bound():
            return len(self.cluster.items(f"{DEFAULT}/pods?fieldSelector=spec.nodeName!=")) == count

        self.cluster.until(f"{count} pods are bound", are_bound, pause=2)

    def await_nodes(self, since):
        """No member has a Node."""

    def await_web_pods(self):
        """No pod runs."""
