"""Nodes as processes on this machine, for `clients.py`."""

import os
import re
import signal
import subprocess
import time

# The peer port of each node.
PORTS = [12380, 12390, 12400]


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

    def end(self, name):
        process = self.running.pop(name)
        os.killpg(process.pid, signal.SIGTERM)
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
        except (OSError, subprocess.CalledProcessError):
            pass  # It does not answer yet.
        time.sleep(0.2)
    raise Failed(f"{what}: not within {seconds} s")


def form_cluster(quorate, folder, processes, clients):
    """Forms a cluster of three nodes, with the lines that a user would type.

    `clients` has the address at which each node serves clients.
    """

    def node(number):
        listen = ["--listen-client", clients[number], "--listen-peer", f"127.0.0.1:{PORTS[number]}"]
        return ["--name", f"n{number}", "--data-dir", folder / f"n{number}", *listen]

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
