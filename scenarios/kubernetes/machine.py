"""Machines in namespaces, and the network between them.

The caller has a network namespace and a PID namespace of its own. The first holds the switch. The
second ends every machine when the caller ends.
"""

import os
import pathlib
import signal
import subprocess

import host

ROUTER = "10.77.0.254"
# No interface has this hardware address, so frames for it are lost without an error.
NOBODY = "02:00:00:00:ff:ff"
# The working directory of all commands. The default data directory is below it.
HOME = "/var/lib"
ENVIRONMENT = [
    f"PATH=/opt/programs:{host.SYSTEM_PATH}",
    "QUORATE_KUBERNETES_DIR=/opt/programs",
    "HOME=/tmp",
]
# By default a kubelet evicts pods and deletes images when the host's disk is 85% full.
SHARED_DISK = """apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: 1Gi, imagefs.available: 1Gi}
"""


class HarnessError(Exception):
    """The run cannot go on, for a reason that says nothing about the cluster."""


class CommandError(Exception):
    """A command on a machine has failed."""


def ip(line, machine=None):
    """Runs `ip` in the network of a machine, or in that of the switch."""
    enter = ["nsenter", "--net", f"--target={machine.pid}"] if machine else []
    done = subprocess.run([*enter, "ip", *line.split()], capture_output=True, text=True)
    if done.returncode != 0:
        raise HarnessError(f"ip {line}: {done.stderr.strip()}")


def create_switch():
    """Creates the network that all machines are plugged into. It has no way out."""
    ip("link set lo up")
    # Without an address of its own, a bridge changes it whenever a cable is pulled.
    ip("link add switch address 02:00:00:00:00:fe type bridge")
    ip(f"address add {ROUTER}/24 dev switch")
    ip("link set switch up")
    pathlib.Path("/proc/sys/net/ipv4/ip_forward").write_text("0")


def partition(alone, others):
    """Drops all packets between one machine and the others. Clients still reach both sides."""
    for other in others:
        for near, far in [(alone, other), (other, alone)]:
            ip(f"neighbour replace {far.address} lladdr {NOBODY} nud permanent dev eth0", near)


def heal(alone, others):
    """Ends a partition."""
    for other in others:
        for near, far in [(alone, other), (other, alone)]:
            ip(f"neighbour delete {far.address} dev eth0", near)


class Machine:
    """One machine. Its disk is a directory that outlives its power."""

    def __init__(self, number, work, logs, is_worker=False):
        self.number, self.name, self.address = number, f"m{number}", f"10.77.0.{number}"
        self.is_worker = is_worker
        self.root, self.programs = work / self.name, work / "programs"
        self.log = logs / f"{self.name}.log"
        self.cgroups = {name: path / self.name for name, path in host.cgroups(work).items()}
        # Process 1, the `unshare` that waits for it, and `quorate`. All are None without power.
        self.pid = self.holder = self.node = None

    def path(self, inside):
        """Where the host sees a file on the machine's disk."""
        return self.root / inside.lstrip("/")

    def write(self, inside, content):
        """Puts a text or bytes on the machine's disk. Returns the file's path on the host."""
        path = self.path(inside)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return path

    def in_cgroups(self, command):
        """A command that first moves itself into the machine's cgroups."""
        script = 'while [ "$1" != -- ]; do echo $$ > "$1/cgroup.procs"; shift; done'
        script += '; shift; exec "$@"'
        leaf = "init" if host.IS_V2 and self.pid else ""
        cgroups = [path / leaf for path in self.cgroups.values()]
        # The clients and their clock get the processors first.
        return ["nice", "-n5", "sh", "-ec", script, "sh", *cgroups, "--", *command]

    def inside(self, command):
        """A command that runs on this machine."""
        enter = ["nsenter", "--all", f"--target={self.pid}"]
        return self.in_cgroups([*enter, "env", "-i", f"--chdir={HOME}", *ENVIRONMENT, *command])

    def power_on(self):
        """Boots the machine and plugs it in. No node runs yet."""
        for path in self.cgroups.values():
            host.create_cgroup(path)
        self.write("/etc/quorate/kubelet.d/0-shared-disk.yaml", SHARED_DISK)
        script = pathlib.Path(__file__).resolve().with_name("machine.sh")
        command = ["unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--cgroup", "--fork"]
        command += ["--kill-child", "bash", script, self.name, self.root, self.programs]
        command += [f"{name}={path}" for name, path in self.cgroups.items()]
        self.holder = self.spawn(self.in_cgroups(command), stdout=subprocess.PIPE)
        if self.holder.stdout.readline() != b"ready\n":
            raise HarnessError(f"{self.name} did not boot: see {self.log}")
        self.pid = int(subprocess.check_output(["pgrep", "-P", str(self.holder.pid)]))
        if host.IS_V2:
            host.vacate(self.cgroups["v2"])
        hardware = f"02:00:00:00:00:{self.number:02x}"
        ip(f"link add {self.name} type veth peer name eth0 address {hardware} netns {self.pid}")
        ip(f"link set {self.name} master switch up")
        ip(f"address add {self.address}/24 dev eth0", self)
        ip("link set eth0 up", self)
        ip(f"route add default via {ROUTER}", self)

    def unplug(self):
        """Pulls the cable, so that no peer gets a reset when the power goes."""
        ip(f"link delete {self.name}")

    def power_off(self):
        """Kills every process. The host's page cache stays, so no written byte is lost."""
        os.kill(self.pid, signal.SIGKILL)
        for process in filter(None, [self.node, self.holder]):
            process.wait()
        self.holder.stdout.close()
        self.pid = self.holder = self.node = None
        if not all(map(host.remove_cgroup, self.cgroups.values())):
            raise HarnessError(f"processes of {self.name} have outlived it")

    def spawn(self, command, stdout=None):
        with self.log.open("ab") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": stdout or log, "stderr": log}
            return subprocess.Popen(command, start_new_session=True, **streams)

    def start(self, *arguments):
        """Starts `quorate` as the machine's node."""
        self.node = self.spawn(self.inside(["quorate", *arguments]))

    def stop(self):
        """Stops the node with SIGTERM. Its pods keep running."""
        os.kill(self.node_pid(), signal.SIGTERM)
        self.node.wait()
        self.node = None

    def node_pid(self):
        return int(subprocess.check_output(["pgrep", "-P", str(self.node.pid)]))

    def run(self, *command, input="", seconds=60):
        """Runs a command to its end and returns its output."""
        # If `nsenter` were killed instead, nobody would reap its child.
        limited = self.inside(["timeout", "--signal=KILL", str(seconds), *command])
        done = subprocess.run(limited, input=input, capture_output=True, text=True)
        if done.returncode != 0:
            said = (done.stderr or done.stdout).strip()[-500:]
            name = " ".join(command[:3])
            raise CommandError(f"{name} on {self.name} ended with {done.returncode}: {said}")
        return done.stdout

    def node_memory(self):
        """The resident memory of `quorate` itself, in MB: all of it, and the anonymous part."""
        status = pathlib.Path(f"/proc/{self.node_pid()}/status").read_text()
        return [int(status.split(key)[1].split()[0]) * 1024 / 1e6 for key in ["VmRSS:", "RssAnon:"]]
