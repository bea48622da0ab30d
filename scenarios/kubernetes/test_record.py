"""Each judgment passes a good record and fails a bad one: python3 -B test_record.py"""

import math
import unittest

from record import SILENCE, Record, Update


def good():
    """Two acknowledged updates and one unknown one. m2 is struck at second 100."""
    record = Record()
    record.updates = [Update(0, "m1", 1, 2, True), Update(1, "m1", 3, 4, False)]
    record.updates.append(Update(2, "m1", 99, 101, True))
    record.reads = [(200, 201, {0, 2}), (202, 203, {0, 1, 2})]
    record.seen = {"m1": {0: 2, 2: 101}, "m2": {0: 2 + SILENCE}}
    record.polls = [(50, 51, []), (99, 101, ["m2"])]
    record.healthy.update(m1=[[0, math.inf]], m2=[[0, 100]])
    return record


class Judgments(unittest.TestCase):
    def test_unknown_updates_and_struck_machines_are_excused(self):
        record = good()
        found = record.lost(), record.silent_watches(), record.wrongly_not_ready()
        self.assertEqual(found, ([], [], []))

    def test_an_update_that_one_server_lacks_is_lost(self):
        record = good()
        record.reads.append((204, 205, {2}))
        self.assertEqual(record.lost(), [0])

    def test_an_update_that_comes_late_or_never_is_silence(self):
        record = good()
        record.seen = {"m1": {0: 2}, "m2": {0: 3 + SILENCE}}
        self.assertEqual(record.silent_watches(), ["m1", "m2"])

    def test_a_healthy_node_must_be_ready(self):
        record = good()
        record.polls.append((60, 61, ["m2"]))
        self.assertEqual(record.wrongly_not_ready(), ["m2"])

    def test_a_stall_lasts_until_the_next_acknowledgment_or_the_end(self):
        self.assertEqual([good().stall("m1", 0, 110), good().stall("m2", 0, 110)], [99, 110])

    def test_a_process_ends_with_an_unknown_update(self):
        invoked = [event for event in good().history() if event["type"] == "invoke"]
        self.assertEqual([event["process"] for event in invoked], [0, 0, 1, 2, 3])


if __name__ == "__main__":
    unittest.main()
