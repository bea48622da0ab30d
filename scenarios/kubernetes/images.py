"""Container images that are made from files of the host, so that no registry is needed."""

import hashlib
import io
import json
import pathlib
import platform
import re
import subprocess
import tarfile

# The node imports this image as its pause image. The pods of the run use it too.
BUSYBOX = "registry.k8s.io/pause:3.10"
CHAOS = "scenario.invalid/chaos:1"
APPLETS = ["sh", "sleep", "httpd", "wget", "hostname", "nslookup", "seq", "timeout"]


def archive(files):
    """A tar archive. A value of `files` is the content of a file, or the target of a link."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.mode = 0o755
            if isinstance(content, str):
                entry.type, entry.linkname, content = tarfile.SYMTYPE, content, b""
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    return out.getvalue()


def with_libraries(program):
    """The files that a program needs in an image."""
    # ldd fails for a static program.
    listed = subprocess.run(["ldd", program], capture_output=True, text=True).stdout
    libraries = re.findall(r"(/\S+) \(0x", listed)
    files = {path[1:]: pathlib.Path(path).read_bytes() for path in libraries}
    return files | {f"bin/{program.name}": program.read_bytes()}


def image(name, files, command):
    """An image of one layer, in the format of `docker save`."""
    layer = archive(files)
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "os": "linux",
        "config": {"Cmd": command, "Env": ["PATH=/bin"]},
        "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    documents = {"config.json": config, "manifest.json": manifest}
    documents = {file: json.dumps(content).encode() for file, content in documents.items()}
    return archive(documents | {"layer.tar": layer})


def write(programs, build):
    """Puts `pause.tar` and `chaos.tar` beside the programs."""
    files = with_libraries(programs / "busybox") | {f"bin/{name}": "busybox" for name in APPLETS}
    (programs / "pause.tar").write_bytes(image(BUSYBOX, files, ["/bin/sleep", "2000000000"]))
    chaos = image(CHAOS, with_libraries(build / "chaos"), ["/bin/chaos"])
    (programs / "chaos.tar").write_bytes(chaos)
