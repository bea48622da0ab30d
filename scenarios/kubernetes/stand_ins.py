"""The images of the conformance tests: upstream's own, or stand-ins under their names.

A stand-in has upstream's program where that is in a Go module, and otherwise files of the host.
BusyBox's web server stands in for Apache and nginx.
"""

import subprocess

import host
import images

# The programs of the host that the stand-ins hold, each with its package.
TOOLS = {
    "bash": "bash",
    "curl": "curl",
    "dig": "bind9-dnsutils",
    "getent": "libc-bin",
    "ip": "iproute2",
    "nc.openbsd": "netcat-openbsd",
    "ss": "iproute2",
}
USED = {"agnhost", "busybox", "etcd", "httpd", "jessie-dnsutils", "nautilus", "nginx"}
USED |= {"nonewprivs", "pause", "sample-apiserver"}


def names(upstream):
    """The full name of each image that a conformance test runs, with its short name."""
    listed = subprocess.check_output([upstream.program("e2e.test"), "--list-images"], text=True)
    public = [name for name in listed.split() if name.startswith("registry.k8s.io/")]
    short = {name: name.split("/")[-1].split(":")[0] for name in public}
    return {name: kind for name, kind in short.items() if kind in USED}


def web_server(root):
    """A layer and its settings. Process 1 ignores SIGTERM unless it has a handler."""
    serve = f"trap 'exit 0' TERM; httpd -f -h /{root} & wait"
    return {f"{root}/index.html": b"It works!\n"}, {"Cmd": ["sh", "-c", serve]}


def write(upstream, folders, folder):
    """Writes the stand-ins into `folder`. `folders` have programs that are not in the path."""
    def of_host(name, place=None):
        return images.with_libraries(host.find(name, folders), place)

    def built(name, place=None):
        return {place or name: upstream.program(name).read_bytes()}

    def sources(pattern):
        return {it.name: it.read_bytes() for it in upstream.source.glob(f"test/images/{pattern}")}

    applets = subprocess.check_output([host.find("busybox", folders), "--list"], text=True).split()
    busybox = {f"bin/{name}": "busybox" for name in applets} | of_host("busybox")
    busybox |= {"tmp": None, "root": None, "usr/bin": "../bin", "etc/group": b"root:x:0:\n"}
    busybox["etc/passwd"] = b"root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n"
    # The shell of Debian's BusyBox drops variables such as `data-1`, which tests read with `sh`.
    # Another test expects that shell's own message from `/bin/sh`.
    bash = of_host("bash", "sbin/sh"), {"Cmd": ["sh"], "Env": ["PATH=/sbin:/bin"]}
    # That shell would also prefer its own `nc`, which lacks the flags that the tests use.
    tools = {"bin/sh": "bash", "bin/nc": "nc.openbsd", "etc/nsswitch.conf": b"hosts: files dns\n"}
    for name in TOOLS:
        tools |= of_host(name)
    agnhost = built("agnhost") | sources("agnhost/porter/localhost.*")
    agnhost |= {"agnhost-2": "agnhost", "uploads": None}
    entry = {"Entrypoint": ["/agnhost"]}
    # A test expects that this program cannot become root.
    setuid = {"bin/nnp": (upstream.program("nnp").read_bytes(), 0o4755)}
    nautilus = sources("nautilus/html/*")
    recipes = {
        "agnhost": (busybox, tools, agnhost, entry | {"Cmd": ["pause"]}),
        "busybox": (busybox, *bash),
        "etcd": (of_host("etcd", "usr/local/bin/etcd"), {}),
        "httpd": (busybox, *web_server("usr/local/apache2/htdocs")),
        "jessie-dnsutils": (busybox, tools, {"Cmd": ["bash"]}),
        "nautilus": (busybox, tools, agnhost, nautilus, entry | {"Cmd": ["test-webserver"]}),
        "nginx": (busybox, *web_server("usr/share/nginx/html")),
        "nonewprivs": (setuid, {"Cmd": ["nnp"]}),
        "pause": (built("pause"), {"Entrypoint": ["/pause"], "User": "65535:65535"}),
        "sample-apiserver": (built("sample-apiserver"), {"Entrypoint": ["/sample-apiserver"]}),
    }
    named = {name: recipes[kind] for name, kind in names(upstream).items()}
    (folder / "stand-ins.tar").write_bytes(images.bundle(named))
