"""A small client of Kubernetes' API. It costs far less CPU time than kubectl, so it may poll."""

import base64
import http.client
import json
import socket
import ssl

PORT = 6443
# Everything that a request raises when a server is down or refuses.
ERRORS = (OSError, http.client.HTTPException)


class Refusal(http.client.HTTPException):
    """A response with the status of an error."""

    def __init__(self, status, body):
        super().__init__(f"status {status}: {body[:300].decode(errors='replace')}")
        self.status = status


def credentials(config, folder):
    """The TLS settings of a kubeconfig in JSON whose certificates are embedded."""
    cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
    authority = base64.b64decode(cluster["certificate-authority-data"]).decode()
    parts = [user["client-certificate-data"], user["client-key-data"]]
    identity = folder / "admin.pem"
    identity.write_bytes(b"\n".join(map(base64.b64decode, parts)))
    context = ssl.create_default_context(cadata=authority)
    context.load_cert_chain(identity)
    return context


class Connection(http.client.HTTPSConnection):
    """A connection to the API server of one machine."""

    def __init__(self, machine, tls, seconds=10):
        super().__init__(machine.address, PORT, timeout=5, context=tls)
        try:
            self.connect()
        except ERRORS:
            self.close()
            raise
        self.sock.settimeout(seconds)
        # Keepalive finds a dead machine, but does not hide a live server that sends nothing.
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option in [socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT]:
            self.sock.setsockopt(socket.IPPROTO_TCP, option, 2)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def open(self, method, path, body=None):
        """Sends a request and returns the unread response."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        self.request(method, path, body and json.dumps(body).encode(), {"Content-Type": kind})
        response = self.getresponse()
        if response.status >= 300:
            raise Refusal(response.status, response.read())
        return response

    def call(self, method, path, body=None):
        """Sends a request and returns the JSON of the response."""
        return json.load(self.open(method, path, body))


def is_ready(item):
    """Whether a Node or a Pod is ready."""
    conditions = item.get("status", {}).get("conditions", [])
    return any(one["type"] == "Ready" and one["status"] == "True" for one in conditions)
