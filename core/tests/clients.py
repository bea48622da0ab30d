#!/usr/bin/env python3
"""Drives client libraries of etcd, as the registries carry them, through their everyday calls.

    clients.py install LIBRARIES          installs and builds the clients (5 minutes)
    clients.py run LIBRARIES QUORATE      runs them with three nodes of the binary QUORATE
    clients.py tls LIBRARIES QUORATE      runs only the part of `run` that uses TLS
    clients.py ask LIBRARIES ENDPOINTS    runs them with a running store, such as a real etcd
    clients.py install-sql LIBRARIES      installs and builds the clients of libSQL
    clients.py sql LIBRARIES QUORATE      runs them and sqllogictest, also over TLS

Each file in `clients/` is one client. `install` needs python3, npm, go, cargo and mvn. `run` needs
etcdctl, java, openssl, ip and unshare. QUORATE_CLIENTS=etcdctl,jetcd limits a run to these clients.
The test is no part of CI.

`run` serves the clients on loopback first. Then it serves them over TLS at an address that is not
loopback, in a network namespace of its own: with the files of `quorate client-cert`, with the old
and the new files during a rotation of the CA, after it, and with RSA and EC files of another CA. A
client finds ca.crt, app.crt and app.key in the folder that CERTIFICATES names.

Exit status: 0 if every client succeeded, 1 if one did not, 2 for wrong usage or missing programs.
"""

import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import venv

from local_cluster import Failed, Processes, form_cluster, until

CLIENTS = pathlib.Path(__file__).resolve().parent / "clients"
AETCD = ["aetcd==1.0.0", "grpcio-tools"]
# What this package needs was newer than it could know.
ETCD3 = ["etcd3==0.12.0", "protobuf<4", "tenacity<7", "requests"]
NODE = "etcd3@1.1.2"
GO = "go.etcd.io/etcd/client/v3@v3.7.4"
JAVA = """<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>client</groupId><artifactId>client</artifactId><version>0</version>
  <dependencies><dependency>
    <groupId>io.etcd</groupId><artifactId>jetcd-core</artifactId><version>0.8.5</version>
  </dependency></dependencies>
</project>
"""
PORTS = [12379, 12389, 12399]
# An address for documentation, which is no loopback address.
HOST = "192.0.2.1"
OTHER_HOST = "192.0.2.2"
# The crate would need a TLS library besides, and aetcd has no TLS.
WITHOUT_TLS = ["aetcd", "rust"]
RUST = """[package]
name = "client"
version = "0.0.0"
edition = "2024"

[dependencies]
etcd-client = "=0.17.0"
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }

[workspace]
"""
LIBSQL = """async-trait = "0.1"
libsql = { version = "0.10", default-features = false, features = ["remote", "tls"] }
sqllogictest = "0.29\""""


def install(libraries):
    """Installs every library into the folder `libraries`, and builds the clients that are built."""

    def call(folder, *command, **env):
        subprocess.run(command, cwd=libraries / folder, env=os.environ | env, check=True)

    for folder in ["node", "go", "java", "rust/src"]:
        (libraries / folder).mkdir(parents=True, exist_ok=True)

    for name, packages in [("aetcd", AETCD), ("etcd3", ETCD3)]:
        venv.create(libraries / name, with_pip=True)
        call(name, "bin/python", "-m", "pip", "install", "--quiet", *packages)
    call("node", "npm", "install", "--silent", "--prefix", ".", NODE)
    (libraries / "java/pom.xml").write_text(JAVA)
    call("java", "mvn", "--quiet", "dependency:copy-dependencies", "-DoutputDirectory=lib")
    (libraries / "go/go.mod").write_text("module client\n\ngo 1.26.0\n")
    shutil.copyfile(CLIENTS / "with_client.go", libraries / "go/main.go")
    call("go", "go", "get", GO)
    call("go", "go", "build", "-o", "client", ".")
    # The crate's build script wants a protoc. That of Python's package is one.
    protoc = libraries / "protoc"
    python = libraries / "aetcd/bin/python"
    protoc.write_text(f'#!/bin/sh\nexec {python} -m grpc_tools.protoc "$@"\n')
    protoc.chmod(0o755)
    (libraries / "rust/Cargo.toml").write_text(RUST)
    shutil.copyfile(CLIENTS / "with_client.rs", libraries / "rust/src/main.rs")
    call("rust", "cargo", "build", "--target-dir", "target", PROTOC=str(protoc))


def ask(libraries, endpoints, certificates=None):
    """Runs the clients one after the other, over TLS if there is a folder of `certificates`."""
    python = libraries / "etcd3/bin/python"
    commands = {
        "etcdctl": ["sh", CLIENTS / "with_etcdctl.sh"],
        "aetcd": [libraries / "aetcd/bin/python", CLIENTS / "with_aetcd.py"],
        "grpcio": [python, CLIENTS / "with_etcd3.py"],
        "requests": [python, CLIENTS / "with_requests.py"],
        "jetcd": ["java", "-cp", libraries / "java/lib/*", CLIENTS / "WithJetcd.java"],
        "node": ["node", CLIENTS / "with_etcd3.js"],
        "go": [libraries / "go/client"],
        "rust": [libraries / "rust/target/debug/client"],
    }
    env = {name: value for name, value in os.environ.items() if "proxy" not in name.lower()}
    env["NODE_PATH"] = str(libraries / "node/node_modules")
    if certificates:
        env["CERTIFICATES"] = str(certificates)
    chosen = os.environ.get("QUORATE_CLIENTS", ",".join(commands)).split(",")
    failed = []
    for name, command in commands.items():
        if name not in chosen or certificates and name in WITHOUT_TLS:
            print(f"{name}: not run")
            continue
        ended = subprocess.run(
            [*command, endpoints], env=env, capture_output=True, text=True, timeout=300
        )
        print(f"{name}: {'failed' if ended.returncode else 'succeeded'}")
        if ended.returncode:
            failed.append(name)
            print(ended.stdout[-2000:], ended.stderr[-4000:])
    return 1 if failed else 0


def on_loopback(libraries, quorate, folder, processes):
    clients = [f"127.0.0.1:{port}" for port in PORTS]
    form_cluster(quorate, folder, processes, clients)
    return ask(libraries, ",".join(clients))


def own_certificates(folder, *new_key):
    """Makes a CA, a server and a client, with keys in the older PEM forms that kubeadm writes."""

    def openssl(*arguments):
        subprocess.run(["openssl", *arguments], cwd=folder, check=True, capture_output=True)

    folder.mkdir(exist_ok=True)
    signed = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE"]
    for name, options in [
        ("ca", ["-addext", "keyUsage=critical,keyCertSign"]),
        ("server", [*signed, "-addext", f"subjectAltName=IP:{HOST}"]),
        ("app", [*signed, "-addext", "extendedKeyUsage=clientAuth"]),
    ]:
        openssl(new_key[0], "-out", f"{name}.key", *new_key[1:])
        subject = ["-subj", f"/CN={name}", "-key", f"{name}.key"]
        openssl("req", "-x509", *subject, *options, "-out", f"{name}.crt")
    # Java reads only PKCS#8.
    openssl("pkey", "-in", "app.key", "-out", "app.pkcs8")
    (folder / "app.pkcs8").replace(folder / "app.key")


def over_tls(libraries, quorate, folder, processes):
    clients = [f"{HOST}:{port}" for port in PORTS]

    def tell(*command, node="n0"):
        command = [quorate, *command, "--data-dir", folder / node]
        return subprocess.run(command, check=True, capture_output=True).stdout

    def part(what, certificates, endpoints=",".join(clients)):
        print(f"-- over TLS, {what}")
        return ask(libraries, endpoints, folder / certificates)

    form_cluster(quorate, folder, processes, clients)
    tell("client-cert", "app", "--out", folder / "old")
    status = part("with the files of client-cert", "old")
    tell("rotate-ca")
    tell("client-cert", "app", "--out", folder / "new")
    status |= part("with the old files during a rotation", "old")
    status |= part("with the new files during a rotation", "new")
    tell("rotate-ca", "--now")
    status |= part("with the new files after a rotation", "new")

    own, address = folder / "own", f"{HOST}:12409"
    own_certificates(own, "genrsa", "-traditional", "2048")
    flags = ["--data-dir", folder / "alone", "--listen-client", address, "--client-cert-auth"]
    flags += ["--cert-file", own / "server.crt", "--key-file", own / "server.key"]
    processes.start("alone", quorate, "start", *flags, "--trusted-ca-file", own / "ca.crt")
    until("the node answers", 30, lambda: tell("status", node="alone"), processes)
    status |= part("with RSA files of another CA", "own", address)
    own_certificates(own, "ecparam", "-name", "secp384r1", "-genkey")
    return status | part("with EC files in their place", "own", address)


def install_sql(libraries):
    """Installs the clients of libSQL into the folder `libraries`."""
    folder = libraries / "sql"
    (folder / "src").mkdir(parents=True, exist_ok=True)
    venv.create(folder / "python", with_pip=True)
    (folder / "Cargo.toml").write_text(RUST.replace('etcd-client = "=0.17.0"', LIBSQL))
    shutil.copyfile(CLIENTS / "with_libsql.rs", folder / "src/main.rs")
    shutil.copyfile(CLIENTS / "with_libsql.mjs", folder / "client.mjs")
    (folder / "go").mkdir(exist_ok=True)
    (folder / "go/go.mod").write_text("module client\n\ngo 1.26.0\n")
    shutil.copyfile(CLIENTS / "with_libsql.go", folder / "go/main.go")
    packages = ["libsql", "libsql-client", "sqlalchemy-libsql"]
    for command in [
        ["python/bin/python", "-m", "pip", "install", "--quiet", *packages],
        ["go", "-C", "go", "build", "-mod=mod", "-o", "client", "."],
        ["npm", "install", "--silent", "--prefix", ".", "@libsql/client", "drizzle-orm"],
        ["cargo", "build", "--target-dir", "target", "--config", "profile.dev.debug=false"],
    ]:
        subprocess.run(command, cwd=folder, check=True)


def with_sql(libraries, quorate, folder, processes):
    """Runs each client of libSQL on a database of its own. It needs the address HOST."""
    installed = libraries / "sql"
    node = ["node", installed / "client.mjs"]
    rust = [installed / "target/debug/client"]
    python = installed / "python/bin/python"
    clients = {
        "node": node,
        "python": [python, CLIENTS / "with_libsql.py"],
        "libsql-client": [python, CLIENTS / "with_libsql_client.py"],
        "sqlalchemy": [python, CLIENTS / "with_sqlalchemy.py"],
        "go": [installed / "go/client"],
        "rust": rust,
    }
    clients |= {f"{name}-ws": clients[name] for name in ["node", "libsql-client", "go"]}
    for script in sorted(CLIENTS.glob("sqllogic/*.slt")):
        clients[f"sqllogictest-{script.stem}"] = [*rust, script]
    env = {name: value for name, value in os.environ.items() if "proxy" not in name.lower()}
    chosen = os.environ.get("QUORATE_CLIENTS", ",".join(clients)).split(",")
    status = 0
    # From now on, connections to HOST come from another address.
    subprocess.run(["ip", "address", "add", f"{OTHER_HOST}/32", "dev", "lo"], check=True)
    route = ["local", HOST, "dev", "lo", "table", "local"]
    subprocess.run(["ip", "route", "replace", *route, "src", OTHER_HOST], check=True)
    for scheme, host in [("http", "127.0.0.1"), ("https", HOST)]:

        def tell(*command):
            command = [quorate, *command, "--data-dir", folder / scheme]
            return subprocess.run(command, check=True, capture_output=True, text=True).stdout

        address = f"{host}:{PORTS[1]}"
        flags = ["--listen-client", f"{host}:{PORTS[0]}", "--listen-sql", address]
        processes.start(scheme, quorate, "start", "--data-dir", folder / scheme, *flags)
        until("the node answers", 30, lambda: tell("status"), processes)
        if scheme == "https":
            tell("client-cert", "app", "--out", folder / "files")
            env["NODE_EXTRA_CA_CERTS"] = env["SSL_CERT_FILE"] = str(folder / "files/ca.crt")
        for name, command in clients.items():
            if name not in chosen:
                print(f"{name} over {scheme}: not run")
                continue
            protocol = scheme.replace("http", "ws") if name.endswith("-ws") else scheme
            arguments = [f"{protocol}://{address}", tell("sql", "create", name).strip()]
            ended = subprocess.run([*command, *arguments], cwd=folder, env=env, timeout=300)
            print(f"{name} over {scheme}: {'failed' if ended.returncode else 'succeeded'}")
            status |= bool(ended.returncode)
        processes.end(scheme)
    return status


def with_nodes(test, libraries, quorate):
    """Runs a test that starts nodes, and ends them."""
    folder = pathlib.Path(tempfile.mkdtemp(prefix="quorate-clients-"))
    processes = Processes(folder)
    try:
        status = test(libraries, quorate, folder, processes)
        processes.check()
    except Failed as error:
        print(f"failed: {error}\nlogs: {folder}")
        return 1
    finally:
        processes.end_all()
    shutil.rmtree(folder)
    return status


def in_own_network(libraries, quorate, part="tls-here"):
    """Runs a part in a network namespace that has the address HOST."""
    set_up = f'ip link set lo up && ip address add {HOST}/32 dev lo && exec "$@"'
    again = [sys.executable, __file__, part, libraries, quorate]
    sys.stdout.flush()
    return subprocess.run(["unshare", "-rn", "sh", "-c", set_up, "-", *again]).returncode


def run(libraries, quorate):
    return with_nodes(on_loopback, libraries, quorate) | in_own_network(libraries, quorate)


def main():
    match sys.argv[1:]:
        case ["install", libraries]:
            install(pathlib.Path(libraries).resolve())
            return 0
        case ["run", libraries, quorate]:
            return run(pathlib.Path(libraries).resolve(), pathlib.Path(quorate).resolve())
        case ["tls", libraries, quorate]:
            return in_own_network(pathlib.Path(libraries).resolve(), pathlib.Path(quorate).resolve())
        case ["tls-here", libraries, quorate]:
            return with_nodes(over_tls, pathlib.Path(libraries), pathlib.Path(quorate))
        case ["install-sql", libraries]:
            install_sql(pathlib.Path(libraries).resolve())
            return 0
        case ["sql", libraries, quorate]:
            paths = pathlib.Path(libraries).resolve(), pathlib.Path(quorate).resolve()
            return in_own_network(*paths, "sql-here")
        case ["sql-here", libraries, quorate]:
            return with_nodes(with_sql, pathlib.Path(libraries), pathlib.Path(quorate))
        case ["ask", libraries, endpoints]:
            return ask(pathlib.Path(libraries).resolve(), endpoints)
    print(__doc__)
    return 2


if __name__ == "__main__":
    sys.exit(main())
