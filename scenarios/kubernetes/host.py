"""What a run needs from the host, and what it must leave as it was."""

import os
import pathlib
import shutil
import time

# Each program with the package that has it.
PROGRAMS = {
    "kube-apiserver": "kubernetes-server (conda-forge)",
    "kube-controller-manager": "kubernetes-server (conda-forge)",
    "kube-scheduler": "kubernetes-server (conda-forge)",
    "kubelet": "kubernetes-node (conda-forge)",
    "kube-proxy": "kubernetes-node (conda-forge)",
    "kubectl": "kubernetes-client (conda-forge)",
    "coredns": "coredns (conda-forge)",
    "containerd": "containerd",
    "containerd-shim-runc-v2": "containerd",
    "ctr": "containerd",
    "runc": "runc",
    "busybox": "busybox-static",
    "cni/bridge": "containernetworking-plugins",
    "cni/host-local": "containernetworking-plugins",
    "cni/loopback": "containernetworking-plugins",
    "cni/portmap": "containernetworking-plugins",
}
# The machines see these in the host's /usr.
TOOLS = {"nft": "nftables", "ip": "iproute2", "nsenter": "util-linux", "pgrep": "procps"}
# Only the host needs these, to prepare a run.
BUILD_TOOLS = {}
BUILT = ["quorate", "chaos", "check", "reports"]
SYSTEM_PATH = "/usr/sbin:/usr/bin"
CGROUPS = pathlib.Path("/sys/fs/cgroup")
IS_V2 = (CGROUPS / "cgroup.controllers").exists()
CONTROLLERS = {"cpu", "cpuset", "memory", "pids"}
# Global settings that the kubelet and kube-proxy write when they are allowed to.
SETTINGS = [
    "/proc/sys/vm/overcommit_memory",
    "/proc/sys/vm/panic_on_oom",
    "/proc/sys/kernel/panic",
    "/proc/sys/kernel/panic_on_oops",
    "/proc/sys/kernel/keys/root_maxkeys",
    "/proc/sys/kernel/keys/root_maxbytes",
    "/proc/sys/net/ipv4/ip_forward",
    "/proc/sys/net/netfilter/nf_conntrack_max",
    "/sys/module/nf_conntrack/parameters/hashsize",
]


def need_no_pods():
    """Drops the programs that only a run with pods needs."""
    kept = {"kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl"}
    for name in set(PROGRAMS) - kept:
        del PROGRAMS[name]
    del TOOLS["nft"]
    BUILT[:] = ["quorate", "check"]


def find(name, folders):
    """The path of a program in `folders` or where packages put it, or None."""
    usual = [*os.get_exec_path(), *SYSTEM_PATH.split(":"), "/usr/lib", "/usr/libexec"]
    paths = [pathlib.Path(folder, name) for folder in [*folders, *usual]]
    return next((path.resolve() for path in paths if path.is_file()), None)


def obstacles(folders, build):
    """Every reason why a run cannot begin."""
    found = [] if os.geteuid() == 0 else ["the run needs root"]
    offered = (CGROUPS / "cgroup.controllers").read_text().split() if IS_V2 else hierarchies()
    absent = CONTROLLERS - {name for names in offered for name in names.split(",")}
    found += [f"the cgroup controller {name} is missing" for name in sorted(absent)]
    wanted = PROGRAMS | BUILD_TOOLS
    lacking = {name: package for name, package in wanted.items() if not find(name, folders)}
    for name, package in TOOLS.items():
        if not shutil.which(name, path=SYSTEM_PATH):
            lacking[name] = package
    found += [f"{name} is missing: install {package}" for name, package in lacking.items()]
    unbuilt = [build / name for name in BUILT if not (build / name).is_file()]
    return found + [f"{path} is missing: run cargo build --workspace" for path in unbuilt]


def gather(folders, build, programs):
    """Fills `programs` with the layout of `quorate kubernetes fetch`, and adds `quorate`."""
    (programs / "cni").mkdir(parents=True)
    sources = {name: find(name, folders) for name in PROGRAMS} | {"quorate": build / "quorate"}
    for name, source in sources.items():
        # A link would keep the owner, and a node runs no file that another user can change.
        shutil.copyfile(source, programs / name)
        (programs / name).chmod(0o755)


def settings():
    """The values of the global settings that exist on this host."""
    paths = map(pathlib.Path, SETTINGS)
    return {str(path): path.read_text() for path in paths if path.exists()}


def hierarchies():
    """The parent of a run's cgroup in each hierarchy."""
    if IS_V2:
        # Only the root may have both processes and children with controllers.
        return {"v2": CGROUPS}
    found = {}
    for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines():
        _, name, path = line.split(":", 2)
        name = name.removeprefix("name=") or "unified"
        found[name] = pathlib.Path(f"/sys/fs/cgroup/{name}{path}")
    return {name: path for name, path in found.items() if path.is_dir()}


def cgroups(work):
    """The cgroup of a run in each hierarchy. It is named after the run's directory."""
    return {name: path / work.name for name, path in hierarchies().items()}


def create_cgroup(path):
    """Creates a cgroup and its parents."""
    if not path.exists():
        create_cgroup(path.parent)
        path.mkdir()
        if IS_V2:
            delegate(path.parent)
            return
        # A new cpuset has no processors and no memory.
        for file in ["cpuset.cpus", "cpuset.mems"]:
            if (path / file).exists():
                (path / file).write_text((path.parent / file).read_text())


def delegate(path):
    """Gives the children of a cgroup of v2 all its controllers."""
    names = (path / "cgroup.controllers").read_text().split()
    (path / "cgroup.subtree_control").write_text(" ".join(f"+{name}" for name in names))


def weigh(cgroups, factor):
    """Multiplies the usual CPU weight of a cgroup, which `cgroups` has for each hierarchy."""
    name, usual = ("cpu.weight", 100) if IS_V2 else ("cpu.shares", 1024)
    for path in cgroups.values():
        if (path / name).exists():
            (path / name).write_text(str(usual * factor))


def vacate(path):
    """Moves the processes of a cgroup of v2 into its child `init`, as systemd does at a boot."""
    (path / "init").mkdir()
    while processes := (path / "cgroup.procs").read_text().split():
        (path / "init/cgroup.procs").write_text(processes[0])
    delegate(path)


def remove_cgroup(path):
    """Removes a tree of cgroups once its processes are gone. Returns whether it did."""
    deadline = time.monotonic() + 60
    while path.exists() and time.monotonic() < deadline:
        try:
            for folder, _, _ in os.walk(path, topdown=False):
                os.rmdir(folder)
        except OSError:
            time.sleep(0.2)
    return not path.exists()
