"""Creates a backup with the programs of this checkout, on three nodes on loopback."""

import http.client
import json
import os
import socket
import ssl
import subprocess
import time
import tomllib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).resolve().parents[2]
PROGRAMS = Path(os.environ.get("KEYMESH_PROGRAMS", REPOSITORY / "target/debug")).resolve()
ZONES = {"n1": "aws/eu-west-1a", "n2": "gcp/europe-west4-b", "n3": "azure/westeurope-1"}
HOLDERS = "hanna.holder hugo.holder heidi.holder"
VALUES = {name: name.encode().ljust(32, b".") for name in ["quorum", "leased", "later-quorum", "later-leased"]}


def free_ports(count: int) -> int:
    """Returns the first of `count` free ports, below the range of outgoing connections."""
    for first in range(22000, 23000 - count, count):
        with suppress(OSError):
            for port in range(first, first + count):
                socket.create_server(("127.0.0.1", port)).close()
            return first
    raise AssertionError("no free ports from 22000 to 22999")


def eventually(action: Callable[[], object]) -> None:
    """Repeats `action` until it raises no error, for work that the mesh does in the background."""
    deadline = time.monotonic() + 90
    while time.monotonic() < deadline:
        with suppress(AssertionError, OSError):
            action()
            return
        time.sleep(0.2)
    action()


class Mesh:
    def __init__(self, directory: Path) -> None:
        assert (PROGRAMS / "keymesh").exists(), "run `cargo build --bins`, or set KEYMESH_PROGRAMS"
        self.directory = directory
        self.port = free_ports(8)
        self.processes: list[subprocess.Popen[bytes]] = []
        self.environment = os.environ | {
            "PATH": f"{PROGRAMS}:{os.environ['PATH']}:/usr/sbin",
            "HOME": str(directory),
            "KEYMESH_CONTEXT": str(directory / "context.toml"),
            "KEYMESH_NO_DEFAULT_ADDRESSES": "1",
            "KEYMESH_WITHOUT_TPM": "1",
        }

    def run(self, command: str, *more: str, stdin: bytes = b"") -> bytes:
        arguments = [*command.split(), *more]
        done = subprocess.run(
            arguments, input=stdin, cwd=self.directory, env=self.environment, capture_output=True, timeout=120
        )
        assert done.returncode == 0, f"{command}: {done.stdout.decode()}{done.stderr.decode()}"
        return done.stdout

    def json(self, command: str) -> Any:
        return json.loads(self.run(command, "--json"))

    def start(self, command: str) -> None:
        with (self.directory / f"process-{len(self.processes)}.log").open("wb") as log:
            process = subprocess.Popen(
                command.split(),
                cwd=self.directory,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        self.processes.append(process)

    def stop(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    def vault(self, method: str, path: str, body: object = None) -> None:
        settings = dict(line.split("=", 1) for line in (self.directory / "web.env").read_text().splitlines())
        context = ssl.create_default_context(cafile=self.directory / "gw/state/ca.pem")
        connection = http.client.HTTPSConnection("127.0.0.1", self.port + 6, context=context, timeout=30)
        try:
            content = None if body is None else json.dumps(body)
            connection.request(method, f"/v1/{path}", content, {"X-Vault-Token": settings["VAULT_TOKEN"]})
            response = connection.getresponse()
            assert response.status in (200, 204), response.read()
        finally:
            connection.close()

    def found(self) -> None:
        self.run("keymesh init ann")
        for number, (name, zone) in enumerate(ZONES.items()):
            address = f"127.0.0.1:{self.port + 2 * number}"
            self.start(f"keymesh node join mesh.genesis --name {name} --zone {zone} --listen {address}")
        for name in ["hanna", "hugo", "heidi", "safe"]:
            self.run(f"keymesh holder new {name} --out {name}.holder-key")
        eventually(lambda: self.run("keymesh node add n1/invite.json n2/invite.json n3/invite.json"))
        self.run("keymesh tenant create acme --disposable")
        self.run("keymesh root create --committee", "2 of n1 n2 n3", "--committee", "2 of n3 n2 n1")
        eventually(lambda: self.run(f"keymesh root holders {HOLDERS} --threshold 2"))
        self.run("keymesh namespace create app")
        self.run("keymesh keyring create app/quorum")
        self.run("keymesh keyring create app/leased --class leased")

    def import_keys(self, prefix: str) -> None:
        for keyring in ["quorum", "leased"]:
            name = prefix + keyring
            self.run(f"keymesh key import app/{keyring}/{name} --from - --encoding raw", stdin=VALUES[name])

    def store_secrets(self) -> None:
        self.run("keymesh machine add gw --no-key")
        self.run("keymesh-agent --config gw/agent.toml join gw.join")
        self.run("keymesh client add app/secrets web --protocol vault --gateway gw --token --out web.env")
        (self.directory / "gw.cedar").write_text(
            'permit (principal, action == Action::"release", resource) when { context.instance == "join:gw" };'
        )
        self.run("keymesh policy set app/secrets --file gw.cedar")
        agent = (self.directory / "gw/agent.toml").read_text()

        settings = tomllib.loads(agent)
        (self.directory / "gw/gateway.toml").write_text(
            "".join(f"{name} = {json.dumps(settings[name])}\n" for name in ["mesh", "tenant", "nodes"])
            + f'version = 1\nidentity = "agent.key"\nstate = "state"\nmetadata = "127.0.0.1:{self.port + 7}"\n'
            + f'[vault]\nlisten = "127.0.0.1:{self.port + 6}"\nnames = ["127.0.0.1"]\n'
        )
        self.start("keymesh-gateway --config gw/gateway.toml")
        eventually(lambda: self.vault("POST", "kv1-old/app", {"password": "plain"}))
        for password in ["first", "second", "third"]:
            self.vault("POST", "secret/data/app", {"data": {"password": password}})
        self.vault("POST", "secret/delete/app", {"versions": [2]})
        self.vault("POST", "secret/data/gone", {"data": {"password": "gone"}})
        self.vault("DELETE", "secret/metadata/gone")
        self.vault("POST", "sys/mounts/team", {"type": "kv", "options": {"version": "2"}})
        self.vault("POST", "transit/keys/orders", {})

    def fill(self) -> None:
        self.found()
        self.import_keys("")
        self.store_secrets()
        self.run("keymesh rename app/quorum/quorum interim")
        self.run("keymesh rename app/quorum/interim renamed")
        self.import_keys("later-")
        self.run("keymesh machine add db-1 --own-keys app/quorum")
        self.run("keymesh-agent --config db-1/agent.toml join db-1.join --disk db-1/data.img")

    def back_up_continuously(self) -> None:
        """Restarts n1 with the destination `continuous`."""
        (self.directory / "continuous").mkdir()
        with (self.directory / "n1/node.toml").open("a") as config:
            config.write('[backup]\nto = ["../safe.holder"]\ndestinations = ["../continuous"]\n')
        self.processes[0].terminate()
        self.processes[0].wait()
        self.start("keymesh run --config n1/node.toml")

    def replace_root(self) -> None:
        """Moves the leased keyring to a second root, with the holders safe and hugo."""
        old = self.json("keymesh root status")["roots"][0]["root"]
        self.run("keymesh root replace --same-holders --to", "2 of n1 n2 n3")
        (new,) = {root["root"] for root in self.json("keymesh root status")["roots"]} - {old}
        eventually(lambda: self.run(f"keymesh root holders safe.holder hugo.holder --threshold 2 --root {new}"))
