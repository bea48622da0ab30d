"""The clients that work while faults strike: a writer and a watcher for each API server.

Update N adds the key N to one of some ConfigMaps. No update overwrites another, so the last read
shows each one that was lost.
"""

import itertools
import json
import threading
import time

import api
from record import Update

MAPS = 32
NAMESPACE = "traffic"
PATH = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
# Kubernetes puts a ConfigMap of its own into each namespace.
OURS = f"{PATH}?labelSelector=traffic"
# Seconds from the start of one update to the next, and between two attempts to connect.
PAUSE = 0.2


def numbers(config_map):
    """The updates that a ConfigMap holds."""
    return set(map(int, config_map.get("data", {})))


def prepare(connection):
    """Creates the ConfigMaps."""
    connection.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
    for number in range(MAPS):
        metadata = {"name": f"map-{number}", "labels": {"traffic": "yes"}}
        connection.call("POST", PATH, {"metadata": metadata})


class Traffic:
    """The threads of all clients. They write what they see into a `Record`."""

    def __init__(self, record, tls):
        self.record, self.tls = record, tls
        self.numbers = itertools.count()
        # For each server: the revision of the last update that it has acknowledged.
        self.revisions = {}
        self.writers, self.is_writing = [], True
        # Exceptions that have ended a thread. A client that is gone must not look like a pass.
        self.crashes = []

    def add(self, machine):
        """Starts the clients of a machine's API server."""
        self.writers.append(self.spawn(self.write, machine))
        self.spawn(Watcher(self.record, machine, self.tls).run)
        self.spawn(self.watch_nodes, machine)

    def spawn(self, work, *arguments):
        def guarded():
            try:
                work(*arguments)
            except Exception as error:
                self.crashes.append(error)

        thread = threading.Thread(target=guarded, daemon=True)
        thread.start()
        return thread

    def stop_writing(self):
        self.is_writing = False
        for writer in self.writers:
            writer.join()

    def write(self, machine):
        def wait():
            """An attempt that has stalled is followed by the next one at once."""
            nonlocal due
            time.sleep(max(0, due - time.monotonic()))
            due = time.monotonic() + PAUSE

        due = 0
        while self.is_writing:
            try:
                with api.Connection(machine, self.tls) as connection:
                    while self.is_writing:
                        self.update(machine, connection)
                        wait()
            except api.ERRORS:
                wait()

    def update(self, machine, connection):
        """Sends one update, and never repeats it."""
        number, began, is_acknowledged = next(self.numbers), self.record.now(), False
        earlier, body = max(self.revisions.copy().values(), default=0), {"data": {str(number): ""}}
        try:
            changed = connection.call("PATCH", f"{PATH}/map-{number % MAPS}", body)
            is_acknowledged = True
            revision = self.revisions[machine.name] = int(changed["metadata"]["resourceVersion"])
            if revision <= earlier:
                wrong = f"{machine.name}: update {number} has revision {revision}, after {earlier}"
                self.record.wrong_events.append(wrong)
        finally:
            update = Update(number, machine.name, began, self.record.now(), is_acknowledged)
            self.record.updates.append(update)

    def watch_nodes(self, machine):
        """Records each Node that this server calls not ready."""
        while True:
            try:
                with api.Connection(machine, self.tls) as connection:
                    while True:
                        began = self.record.now()
                        nodes = connection.call("GET", "/api/v1/nodes")["items"]
                        names = [one["metadata"]["name"] for one in nodes if not api.is_ready(one)]
                        self.record.polls.append((began, self.record.now(), names))
                        time.sleep(2)
            except api.ERRORS:
                time.sleep(2)

    def read(self, machine):
        """Reads all updates through one server."""
        began = self.record.now()
        with api.Connection(machine, self.tls) as connection:
            items = connection.call("GET", OURS)["items"]
        found = set().union(*map(numbers, items))
        self.record.reads.append((began, self.record.now(), found))


class Watcher:
    """Watches as an informer does: it resumes where it was, and lists again only if it has to."""

    def __init__(self, record, machine, tls):
        self.record, self.machine, self.tls = record, machine, tls
        self.seen = record.seen.setdefault(machine.name, {})
        self.maps, self.version = {}, None

    def run(self):
        while True:
            try:
                with api.Connection(self.machine, self.tls) as connection:
                    if self.version is None:
                        self.list(connection)
                    path = f"{OURS}&watch=true&resourceVersion={self.version}"
                    response = connection.open("GET", path)
                    connection.sock.settimeout(None)
                    for line in response:
                        # The end of a connection may cut a line off.
                        if not line.endswith(b"\n") or not self.take(json.loads(line)):
                            break
            except api.Refusal as refusal:
                if refusal.status == 410:
                    self.version = None
            except api.ERRORS:
                pass
            time.sleep(PAUSE)

    def list(self, connection):
        listed = connection.call("GET", OURS)
        for item in listed["items"]:
            self.keep(item)
        self.version = int(listed["metadata"]["resourceVersion"])

    def take(self, event):
        """Checks one event. Returns whether the watch goes on."""
        item = event["object"]
        if event["type"] == "ERROR":
            if item.get("code") == 410:
                self.version = None
            return False
        name, version = item["metadata"]["name"], int(item["metadata"]["resourceVersion"])
        before, after = self.maps[name], numbers(item)
        if version <= self.version or not before < after or len(after - before) != 1:
            self.record.wrong_events.append(
                f"{self.machine.name}: {name} at revision {version}, after {self.version}, "
                f"gained {sorted(after - before)} and lost {sorted(before - after)}"
            )
        self.keep(item)
        self.version = version
        return True

    def keep(self, item):
        name, now = item["metadata"]["name"], self.record.now()
        for number in numbers(item) - self.maps.get(name, set()):
            self.seen.setdefault(number, now)
        self.maps[name] = numbers(item)
