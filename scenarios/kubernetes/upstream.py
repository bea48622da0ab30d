"""Programs from the Go modules of Kubernetes: the test suite, and what its images run."""

import json
import os
import pathlib
import re
import subprocess

# Without optimization the build is much faster. The tests mostly wait.
FLAGS = ["-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"]
TARGETS = {
    "e2e.test": (["test", "-vet=off", "-c"], "k8s.io/kubernetes/test/e2e"),
    "ginkgo": (["build"], "github.com/onsi/ginkgo/v2/ginkgo"),
    "agnhost": (["build"], "k8s.io/kubernetes/test/images/agnhost"),
    "nnp": (["build"], "k8s.io/kubernetes/test/images/nonewprivs"),
    "sample-apiserver": (["build"], "k8s.io/sample-apiserver"),
}


class Upstream:
    """A Go module of ours that requires one version of Kubernetes. It keeps what it has built."""

    def __init__(self, cache, version):
        self.folder = cache / version
        self.folder.mkdir(parents=True, exist_ok=True)
        found = json.loads(self.go("mod", "download", "-json", f"k8s.io/kubernetes@{version}"))
        self.source = pathlib.Path(found["Dir"])
        if not (self.folder / "go.mod").exists():
            theirs = (self.source / "go.mod").read_text()
            lines = ["module conformance", re.search(r"^go .*", theirs, re.MULTILINE)[0]]
            lines.append(f"require k8s.io/kubernetes {version}")
            # The module lacks its folder `staging`, whose parts are modules of the version 0.x.
            for part in re.findall(r"(\S+) => \./staging", theirs):
                lines.append(f"replace {part} => {part} v0{version.removeprefix('v1')}")
            (self.folder / "go.mod").write_text("\n".join(lines) + "\n")

    def go(self, *arguments):
        environment = os.environ | {"CGO_ENABLED": "0", "GOFLAGS": "-mod=mod"}
        return subprocess.check_output(["go", *arguments], cwd=self.folder, env=environment)

    def program(self, name):
        """The path of a program, which is built unless it exists."""
        path, partial = self.folder / name, self.folder / f"{name}.partial"
        if not path.exists():
            print(f"building {path}", flush=True)
            if name == "pause":
                source = self.source / "build/pause/linux/pause.c"
                subprocess.run(["cc", "-Os", "-static", "-o", partial, source], check=True)
            else:
                command, package = TARGETS[name]
                self.go(*command, *FLAGS, "-o", partial, package)
            partial.rename(path)
        return path

    def test_count(self):
        """The number of tests in upstream's own list."""
        listed = self.source / "test/conformance/testdata/conformance.yaml"
        return listed.read_text().count("- testname:")
