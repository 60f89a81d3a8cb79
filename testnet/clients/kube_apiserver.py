"""kube-apiserver encrypts a Secret in etcd, and another API server reads it through the second gateway."""

import base64
import contextlib
import json
import os
import ssl
import subprocess
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import Request

from servers import fetch, free_ports, running

SECRETS = "/api/v1/namespaces/kube-system/secrets"
TOKEN = uuid.uuid4().hex
# As `keymesh client add` writes it, except for the socket.
ENCRYPTION = """\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers:
      - kms:
          apiVersion: v2
          name: api-servers
          endpoint: unix://{socket}
          timeout: 3s
      - identity: {{}}
"""


class ApiServer:
    def __init__(self, port: int, certificate: Path) -> None:
        self.url = f"https://127.0.0.1:{port}"
        self.tls = ssl.create_default_context(cafile=certificate)

    def send(self, path: str, body: dict[str, Any] | None = None) -> bytes:
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
        return fetch(Request(self.url + path, json.dumps(body).encode() if body else None, headers), self.tls)


@contextlib.contextmanager
def running_etcd(directory: Path) -> Iterator[str]:
    url, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    command = f"""etcd --listen-client-urls {url} --advertise-client-urls {url} --listen-peer-urls {peer}
        --initial-advertise-peer-urls {peer} --initial-cluster default={peer}"""
    with running(command.split(), directory, lambda: fetch(f"{url}/health")):
        yield url


@contextlib.contextmanager
def running_api_server(directory: Path, etcd: str, socket: str) -> Iterator[ApiServer]:
    (directory / "encryption.yaml").write_text(ENCRYPTION.format(socket=socket))
    [port] = free_ports(1)
    command = f"""kube-apiserver --encryption-provider-config encryption.yaml --etcd-servers {etcd}
        --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --secure-port {port} --endpoint-reconciler-type none
        --tls-cert-file tls.crt --tls-private-key-file tls.key --token-auth-file users.csv --authorization-mode RBAC
        --service-account-issuer https://127.0.0.1 --service-account-key-file tls.crt
        --service-account-signing-key-file tls.key"""
    server = ApiServer(port, directory / "tls.crt")
    with running(command.split(), directory, lambda: server.send("/readyz")):
        yield server


def create_credentials(directory: Path) -> None:
    command = """openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -addext subjectAltName=IP:127.0.0.1
        -out tls.crt -keyout tls.key"""
    subprocess.run(command.split(), cwd=directory, check=True, capture_output=True)
    (directory / "users.csv").write_text(f"{TOKEN},admin,1,system:masters\n")


def read_from_etcd(etcd: str, key: bytes) -> bytes:
    query = json.dumps({"key": base64.b64encode(key).decode()}).encode()
    [entry] = json.loads(fetch(Request(f"{etcd}/v3/kv/range", query)))["kvs"]
    return base64.b64decode(entry["value"])


def check(directory: Path) -> None:
    password = uuid.uuid4().hex
    create_credentials(directory)
    with running_etcd(directory) as etcd:
        with running_api_server(directory, etcd, os.environ["KMS2_SOCKET"]) as first:
            assert first.send("/healthz/kms-providers") == b"ok"
            first.send(SECRETS, {"metadata": {"name": "db"}, "stringData": {"password": password}})

        stored = read_from_etcd(etcd, b"/registry/secrets/kube-system/db")
        assert stored.startswith(b"k8s:enc:kms:v2:api-servers:"), stored[:40]
        assert password.encode() not in stored

        # This server has never seen the first one's seed, so the custodians have to decrypt it.
        with running_api_server(directory, etcd, os.environ["KMS2_SOCKET_2"]) as second:
            secret = json.loads(second.send(f"{SECRETS}/db"))
            assert base64.b64decode(secret["data"]["password"]).decode() == password


with tempfile.TemporaryDirectory() as temporary:
    check(Path(temporary))
