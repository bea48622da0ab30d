"""Stand-ins for the images of the add-ons: the makers' programs under the makers' names."""

import os
import pathlib
import subprocess

import host
import images
from upstream import FLAGS

# For each image: its Go module, the package in it, and the program's folder in the image.
SOURCES = {
    "local-path-provisioner": ("github.com/rancher/local-path-provisioner", "", "usr/bin/"),
    "metrics-server": ("sigs.k8s.io/metrics-server", "/cmd/metrics-server", ""),
    "controller": ("go.universe.tf/metallb", "/controller", ""),
    "speaker": ("go.universe.tf/metallb", "/speaker", ""),
    "kube-router": ("github.com/cloudnativelabs/kube-router/v2", "/cmd/kube-router", "bin/"),
}
# The programs of the host that the stand-ins need, each with its package.
TOOLS = {
    "go": "golang",
    "traefik": "traefik (conda-forge)",
    "curl": "curl",
    "ipset": "ipset",
    "xtables-nft-multi": "iptables",
}


def build(versions, folder):
    """Builds the programs in one module, so that they share their libraries."""
    required = sorted({f"require {SOURCES[name][0]} {versions[name]}\n" for name in SOURCES})
    module, built = "module addons\ngo 1.26\n" + "".join(required), folder / "built"
    if not built.exists() or built.read_text() != module:
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "go.mod").write_text(module)
        command = ["go", "build", "-mod=mod", *FLAGS, "-o", "./"]
        command += [module + package for module, package, _ in SOURCES.values()]
        subprocess.run(command, cwd=folder, env=os.environ | {"CGO_ENABLED": "0"}, check=True)
        built.write_text(module)


def write(names, folders, cache, file):
    """Writes one archive with the images of these names."""
    def of_host(name):
        return images.with_libraries(host.find(name, folders), f"bin/{name}")

    versions = dict(name.split("/")[-1].split(":") for name in names)
    build(versions, cache)
    applets = subprocess.check_output([host.find("busybox", folders), "--list"], text=True).split()
    shell = {f"bin/{name}": "busybox" for name in applets} | of_host("busybox")
    recipes = {
        "busybox": (shell, {"Cmd": ["sh"]}),
        # Traefik needs the dynamic loader, and `ldd` does not say so.
        "traefik": (of_host("true") | of_host("traefik"), {"Entrypoint": ["traefik"]}),
    }
    for name, (_, _, folder) in SOURCES.items():
        program = {folder + name: (cache / name).read_bytes()}
        recipes[name] = (program, {"Entrypoint": [f"/{folder}{name}"]})
    firewall = of_host("curl") | of_host("ipset") | of_host("xtables-nft-multi")
    firewall |= {f"bin/iptables{end}": "xtables-nft-multi" for end in ["", "-save", "-restore"]}
    for extension in pathlib.Path("/usr/lib").glob("*/xtables/*.so"):
        firewall |= images.with_libraries(extension, str(extension)[1:])
    recipes["kube-router"] = (shell, firewall, *recipes["kube-router"])
    file.write_bytes(images.bundle({name: recipes[short] for name, short in zip(names, versions)}))
