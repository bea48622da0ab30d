"""The report of a run: a page for people, JSON for programs, and a table for the README."""

import html
import json
import os
import re

# The key of each figure, its meaning, its unit, and the aim. Only an aim of 0 decides the verdict.
FIGURES = [
    ("first pod", "first command until a pod runs", "s", 25),
    ("highly available", "`join` of the third machine until `high-availability: yes`", "s", 30),
    ("stall", "a machine dies: writes through the API stall", "s", 1),
    ("page", "a machine dies: all requests through the Ingress succeed again", "s", None),
    ("pod moves", "its pod runs elsewhere", "s", 55),
    ("address", "its holder dies: `kubectl` works at the API address", "s", 5),
    ("rules", "a firewall reloads: Services and a `hostPort` respond", "s", 15),
    ("not ready", "living Nodes that turn NotReady", "", 0),
    ("updates", "acknowledged updates", "", None),
    ("lost", "acknowledged updates lost", "", 0),
    ("silent", "watches silent", "", 0),
    ("wrong events", "events that skip, repeat or undo an update", "", 0),
    ("memory", "`quorate` itself, resident", "MB", 35),
    ("anonymous", "the same without the pages of its program file", "MB", None),
    ("tests", "conformance tests selected", "", None),
    ("passed", "conformance tests passed", "", None),
]
# As for `chaos`. A run without a verdict has met a problem of the harness.
EXIT = {"pass": 0, "fail": 1, "not run": 3}
STYLE = """
:root { color-scheme: light dark; font: 16px/1.5 system-ui, sans-serif }
body { max-width: 60rem; margin: 2rem auto; padding: 0 1rem }
table { border-collapse: collapse; width: 100% }
th, td { text-align: left; vertical-align: top; padding: .3rem .6rem }
tr { border-bottom: 1px solid #8884 }
.pass { color: #1a8a3c } .fail { color: #d1342f } .not { color: #b07800 }
"""


def text(plain):
    """HTML of a text in which backticks mark code."""
    return re.sub(r"`([^`]*)`", r"<code>\1</code>", html.escape(plain))


def table(head, rows):
    lines = ["".join(f"<th>{cell}</th>" for cell in head)]
    lines += ["".join(f"<td>{cell}</td>" for cell in row) for row in rows]
    return "<table>" + "".join(f"<tr>{line}</tr>\n" for line in lines) + "</table>"


def colored(verdict):
    return f'<b class="{verdict.split()[0]}">{verdict}</b>'


class Report:
    """The content of `report.json`. A step is "not run" until it has a verdict."""

    def __init__(self, folder):
        self.folder = folder
        saved = folder / "report.json"
        content = json.loads(saved.read_text()) if saved.exists() else {}
        self.steps, self.figures = content.get("steps", {}), content.get("figures", {})
        self.about = content.get("about", {})

    def note(self, title, verdict="not run", detail="", seconds=None):
        self.steps[title] = {"verdict": verdict, "detail": detail, "seconds": seconds}

    def verdict(self):
        verdicts = {step["verdict"] for step in self.steps.values()}
        return "fail" if "fail" in verdicts else "pass" if verdicts == {"pass"} else "not run"

    def rows(self):
        """Each measured figure as its meaning, the aim, its value, and whether it meets the aim."""
        for key, meaning, unit, aim in FIGURES:
            value = self.figures.get(key)
            wanted = "" if aim is None else f"{aim} {unit}".strip()
            if value is not None:
                met = "" if aim is None else "met" if value <= aim else "missed"
                yield meaning, wanted, f"{value:.1f} {unit}" if unit else str(value), met

    def markdown(self):
        rows = [("", "aim", "measured", ""), ("---", "--:", "--:", "---"), *self.rows()]
        return "".join(f"| {' | '.join(row)} |\n" for row in rows)

    def page(self):
        steps = []
        for title, step in self.steps.items():
            seconds = "" if step["seconds"] is None else f"{step['seconds']:.0f}"
            steps.append([text(title), colored(step["verdict"]), seconds, text(step["detail"])])
        files = ["history.html", "soak/index.html", "history.jsonl", "report.json"]
        files += sorted(path.name for path in self.folder.glob("*.log"))
        files = [name for name in files if (self.folder / name).exists()]
        about = [[text(name), text(str(value))] for name, value in self.about.items()]
        return "\n".join([
            '<!doctype html><html lang="en"><meta charset="utf-8">',
            f"<title>Kubernetes on Quorate: {self.verdict()}</title><style>{STYLE}</style>",
            f"<h1>Kubernetes on Quorate: {colored(self.verdict())}</h1>",
            table(["step", "verdict", "seconds", ""], steps),
            "<h2>Figures</h2><p>Times and memory depend on the host, and fail no run.</p>",
            table(["", "aim", "measured", ""], [map(text, row) for row in self.rows()]),
            "<h2>This run</h2>",
            table([], about),
            "<h2>Files</h2><p>",
            " · ".join(f'<a href="{name}">{name}</a>' for name in files),
        ])

    def save(self):
        self.about["load at the end"] = f"{os.getloadavg()[1]:.1f} on {os.cpu_count()} processors"
        content = {"verdict": self.verdict(), "steps": self.steps, "figures": self.figures}
        content = json.dumps(content | {"about": self.about}, indent=2)
        (self.folder / "report.json").write_text(content + "\n")
        (self.folder / "figures.md").write_text(self.markdown())
        (self.folder / "index.html").write_text(self.page())
