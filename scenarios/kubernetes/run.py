#!/usr/bin/env python3
"""Runs Kubernetes with real pods on four machines in namespaces, and strikes it with faults.

Exit status: 0 if everything held, 1 if something did not, 3 if the harness failed, 64 for wrong
usage or missing programs. README.md has the details.
"""

import sys

# The repository gets no cache that belongs to root.
sys.dont_write_bytecode = True

import argparse
import os
import pathlib
import shlex
import shutil
import signal
import subprocess
import tempfile
import time
import traceback

import addons
import api
import conformance
import host
import images
from cluster import Failure
from drop_ins import DropIns
from life_cycle import LifeCycle
from machine import CommandError
from report import EXIT, Report
from steps import Scenario
from without_pods import WithoutPods

USAGE = 64
CLEAN = "The host is as it was"


def arguments():
    def path(typed):
        return pathlib.Path(typed).resolve()

    parser = argparse.ArgumentParser(description=__doc__)
    parser.error = lambda message: refuse([message])
    add = parser.add_argument
    add("--build", type=path, required=True, metavar="DIR", help="where cargo put the programs")
    add("--report", type=path, required=True, metavar="DIR", help="a new folder for the report")
    add("--programs", type=path, action="append", default=[], metavar="DIR",
        help="a folder with programs of Kubernetes that are not in the path; may be repeated")
    add("--work", type=path, default="/var/tmp", metavar="DIR",
        help="where the machines' disks are during the run [default: %(default)s]")
    add("--life-cycle", action="store_true", help="try an operator's commands instead of faults")
    add("--pods", choices=["yes", "no"], default="yes",
        help="with no, only three control planes run [default: %(default)s]")
    add("--addons", action="store_true", help="try the add-ons instead of faults")
    add("--drop-ins", action="store_true", help="try an operator's settings instead of faults")
    add("--conformance", action="store_true", help="run upstream's tests instead of faults")
    add("--focus", action="append", default=[], metavar="REGEX",
        help="run only the conformance tests whose names match; may be repeated")
    add("--split", action="store_true",
        help="save time: two further clusters run the serial conformance tests")
    add("--images", choices=["stand-ins", "real"], default="stand-ins",
        help="the images of --addons and --conformance [default: %(default)s]")
    add("--cache", type=path, metavar="DIR",
        help="where the programs of those images are built [default: below --build]")
    add("--inside", type=path, help=argparse.SUPPRESS)
    return parser.parse_args()


def refuse(reasons):
    print(*reasons, sep="\n", file=sys.stderr)
    sys.exit(USAGE)


def perform(typed):
    """Runs the steps until one does not pass. This is process 1 of the run's namespaces."""
    if os.getpid() != 1:
        refuse(["--inside is not for people: it would change the network of the host"])
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    report = Report(typed.report)
    kind = WithoutPods if typed.pods == "no" else LifeCycle if typed.life_cycle else Scenario
    kind = conformance.Conformance if typed.conformance else kind
    kind = addons.Addons if typed.addons else kind
    kind = DropIns if typed.drop_ins else kind
    scenario = kind(typed.inside, typed.build, report)
    for step in scenario.steps():
        report.note(step.__doc__)
    report.save()
    for step in scenario.steps():
        began, verdict, detail = time.monotonic(), "pass", ""
        try:
            step()
        except (Failure, CommandError, api.Refusal) as error:
            verdict, detail = "fail", str(error)
        except (Exception, KeyboardInterrupt) as error:
            traceback.print_exc()
            verdict, detail = "not run", repr(error)
        seconds = time.monotonic() - began
        print(f"{verdict:7} {seconds:4.0f} s  {step.__doc__}. {detail}", flush=True)
        report.note(step.__doc__, verdict, detail, seconds)
        report.save()
        if verdict != "pass":
            break
    scenario.keep_evidence()


def isolate(work):
    """Runs `perform` in namespaces. The kernel ends all machines when that process ends."""
    command = ["unshare", "--net", "--pid", "--mount-proc", "--fork", "--kill-child"]
    command += [sys.executable, *sys.argv, f"--inside={work}"]
    environment = os.environ | {"PATH": host.SYSTEM_PATH}
    with subprocess.Popen(command, env=environment) as inner:
        # Ctrl-C reaches the inner process too, which then saves its logs.
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        for number in [signal.SIGTERM, signal.SIGHUP]:
            signal.signal(number, lambda *_: inner.kill())


def clean_up(work, before):
    """Removes all that the run has created. Returns what is not as it was before."""
    cgroups = host.cgroups(work).values()
    left = [f"{path} is left" for path in cgroups if not host.remove_cgroup(path)]
    # The mounts of the machines existed only in their own namespaces.
    shutil.rmtree(work, ignore_errors=True)
    left += [f"{work} is left"] if work.exists() else []
    after = host.settings()
    return left + [f"{name} has changed" for name in before if before[name] != after.get(name)]


def main(typed):
    has_pods = typed.pods == "yes"
    if typed.life_cycle + typed.addons + typed.drop_ins + typed.conformance + (not has_pods) > 1:
        refuse(["choose one of --life-cycle, --addons, --drop-ins, --conformance and --pods no"])
    with_images = conformance if typed.conformance else addons if typed.addons else None
    if not has_pods:
        host.need_no_pods()
    if typed.life_cycle:
        host.PROGRAMS["etcdctl"] = "etcd-client"
        host.TOOLS["ufw"] = "ufw"
    if with_images or typed.drop_ins:
        host.BUILT[:] = ["quorate"]
    if with_images:
        host.BUILD_TOOLS |= with_images.needs(typed)
    obstacles = host.obstacles(typed.programs, typed.build)
    if (typed.focus or typed.split) and not typed.conformance:
        obstacles.append("--focus and --split need --conformance")
    if typed.report.exists():
        obstacles.append(f"{typed.report} exists: name a new folder")
    if obstacles:
        refuse(obstacles)
    typed.report.mkdir(parents=True)
    before = host.settings()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    work = pathlib.Path(tempfile.mkdtemp(prefix="quorate-kubernetes-", dir=typed.work))
    about = {"command": shlex.join(sys.argv), "began": time.strftime("%F %T %Z")}
    try:
        host.gather(typed.programs, typed.build, work / "programs")
        if has_pods:
            images.write(work / "programs")
        if with_images:
            with_images.prepare(typed, work)
            about["images"] = typed.images
        for name in ["quorate", *(["kubelet", "containerd"] if has_pods else ["kube-apiserver"])]:
            version = [work / "programs" / name, "--version"]
            about[name] = subprocess.check_output(version, text=True).strip()
        isolate(work)
    except (Exception, KeyboardInterrupt):
        traceback.print_exc()
    finally:
        left = clean_up(work, before)
    report = Report(typed.report)
    if not report.steps:
        report.note("The scenario begins")
    report.about |= about
    report.note(CLEAN, "fail" if left else "pass", "; ".join(left))
    report.save()
    print(*left, report.markdown(), f"{report.verdict()}: {typed.report / 'index.html'}", sep="\n")
    return EXIT[report.verdict()]


if __name__ == "__main__":
    typed = arguments()
    sys.exit(perform(typed) if typed.inside else main(typed))
