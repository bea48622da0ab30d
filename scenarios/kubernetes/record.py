"""What the clients saw, and what follows from it. The judgments are pure."""

import collections
import math
import time

# Seconds within which a watch must deliver an acknowledged update.
SILENCE = 15

# An update that is not acknowledged has an unknown outcome.
Update = collections.namedtuple("Update", "number server began ended is_acknowledged")


class Record:
    """The events of a run. Times are seconds since its beginning."""

    def __init__(self):
        self.origin = time.monotonic()
        self.updates = []
        # (began, ended, the numbers of the updates found)
        self.reads = []
        # For each server: the time at which its watcher learned of each update.
        self.seen = {}
        # Events that skip, repeat or undo an update.
        self.wrong_events = []
        # (began, ended, the names of the Nodes that were not ready)
        self.polls = []
        # (time, the name of a fault or of its end, the machines)
        self.faults = []
        # For each machine: [from, until] while it has recovered and no fault has struck it.
        self.healthy = collections.defaultdict(list)

    def now(self):
        return time.monotonic() - self.origin

    def note_fault(self, what, names):
        """Notes a fault or its end. The machines count as healthy again by `note_healthy`."""
        now = self.now()
        self.faults.append((now, what, " ".join(names)))
        for span in (span for name in names for span in self.healthy[name]):
            span[1] = min(span[1], now)

    def note_healthy(self, name):
        now = self.now()
        if not self.was_healthy(name, now, now):
            self.healthy[name].append([now, math.inf])

    def was_healthy(self, name, began, ended):
        return any(start <= began and ended < end for start, end in self.healthy.get(name, []))

    def acknowledged(self, server=None, since=0):
        """The acknowledged updates that began at `since` or later."""
        found = [one for one in list(self.updates) if one.is_acknowledged and one.began >= since]
        return [one for one in found if server in (None, one.server)]

    def stall(self, server, began, ended):
        """The longest time without an acknowledgment from `server` between two moments."""
        times = [one.ended for one in self.acknowledged(server) if began < one.ended < ended]
        times = [began, *times, ended]
        return max(later - earlier for earlier, later in zip(times, times[1:]))

    def lost(self):
        """The acknowledged updates that one of the last reads lacks."""
        numbers = {one.number for one in self.acknowledged()}
        return sorted(set().union(*(numbers - found for _, _, found in self.reads)))

    def silent_watches(self):
        """The healthy servers whose watcher got an acknowledged update late or never."""
        def is_late(server, update):
            deadline = update.ended + SILENCE
            arrived = self.seen[server].get(update.number, math.inf)
            return arrived > deadline and self.was_healthy(server, update.ended, deadline)

        updates = self.acknowledged()
        return [name for name in self.seen if any(is_late(name, one) for one in updates)]

    def wrongly_not_ready(self):
        """The healthy machines whose Node was not ready."""
        polled = [(name, began, ended) for began, ended, names in self.polls for name in names]
        return sorted({name for name, *span in polled if self.was_healthy(name, *span)})

    def history(self):
        """Updates, reads and faults as a history for `check --model set`."""
        events, processes = [], {}
        fresh = iter(range(2**31))

        def add(process, function, began, ended, kind, argument, result):
            for when, event, value in [(began, "invoke", argument), (ended, kind, result)]:
                line = {"process": process, "type": event, "f": function, "value": value}
                events.append(line | {"time": int(when * 1e9)})

        for one in list(self.updates):
            if one.server not in processes:
                processes[one.server] = next(fresh)
            kind = "ok" if one.is_acknowledged else "info"
            add(processes[one.server], "add", one.began, one.ended, kind, one.number, one.number)
            # A process ends with an operation whose outcome is unknown.
            if not one.is_acknowledged:
                del processes[one.server]
        for began, ended, found in self.reads:
            add(next(fresh), "read", began, ended, "ok", None, sorted(found))
        for when, what, names in self.faults:
            line = {"process": "nemesis", "type": "info", "f": what, "value": names}
            events += [line | {"time": int(when * 1e9)}] * 2
        return sorted(events, key=lambda event: event["time"])
