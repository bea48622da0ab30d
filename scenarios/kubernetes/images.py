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
    """A tar archive.

    A value of `files` is the content of a file, a pair of content and mode, the target of a link,
    or None for a folder that every user can write.
    """
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            content, entry.mode = content if isinstance(content, tuple) else (content, 0o755)
            if content is None:
                entry.type, entry.mode, content = tarfile.DIRTYPE, 0o1777, b""
            elif isinstance(content, str):
                entry.type, entry.linkname, content = tarfile.SYMTYPE, content, b""
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    return out.getvalue()


def with_libraries(program, place=None):
    """The files that a program needs in an image."""
    # ldd fails for a static program.
    listed = subprocess.run(["ldd", program], capture_output=True, text=True).stdout
    libraries = re.findall(r"(/\S+) \(0x", listed)
    files = {path[1:]: pathlib.Path(path).read_bytes() for path in libraries}
    return files | {place or f"bin/{program.name}": program.read_bytes()}


def config(name, digests, settings):
    """The configuration of an image whose layers have these digests."""
    return json.dumps({
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "os": "linux",
        # Without the label, a pod's status could name another image of the same content.
        "config": {"Env": ["PATH=/bin"], "Labels": {"name": name}} | settings,
        "rootfs": {"type": "layers", "diff_ids": digests},
    }).encode()


def bundle(recipes):
    """Images in the format of `docker save`. A recipe has the layers' files, then the settings."""
    blobs, manifest = {}, []

    def add(content):
        digest = hashlib.sha256(content).hexdigest()
        blobs[digest] = content
        return digest

    for name, (*layers, settings) in recipes.items():
        layers = [add(archive(files)) for files in layers]
        settings = add(config(name, [f"sha256:{layer}" for layer in layers], settings))
        manifest.append({"Config": settings, "RepoTags": [name], "Layers": layers})
    return archive(blobs | {"manifest.json": json.dumps(manifest).encode()})


def image(name, files, command):
    """An image of one layer."""
    return bundle({name: (files, {"Cmd": command})})


def pull(names, folder):
    """Writes images of a registry into `folder`."""
    for number, name in enumerate(names):
        ends = [f"docker://{name}", f"docker-archive:{folder}/{number}.tar:{name}"]
        subprocess.run(["skopeo", "copy", "--retry-times=3", *ends], check=True)


def busybox(programs):
    """The files of the image that the pods of a run use."""
    return with_libraries(programs / "busybox") | {f"bin/{name}": "busybox" for name in APPLETS}


def write(programs):
    """Puts `pause.tar` and an empty folder of images beside the programs."""
    files = busybox(programs)
    (programs / "pause.tar").write_bytes(image(BUSYBOX, files, ["/bin/sleep", "2000000000"]))
    (programs / "images").mkdir(exist_ok=True)
