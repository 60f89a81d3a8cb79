"""Castellan manages keys, as Cinder and Nova do.

With the argument `castellan`, it calls the gateway itself. With `vault` or `kmip`, it calls Barbican, which has this
plug-in.
"""

import contextlib
import json
import os
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request

from castellan import key_manager
from castellan.common.exception import Forbidden, KeyManagerError, ManagedObjectNotFoundError
from castellan.common.objects.managed_object import ManagedObject
from castellan.common.objects.opaque_data import OpaqueData
from castellan.common.objects.passphrase import Passphrase
from castellan.common.objects.symmetric_key import SymmetricKey
from castellan.common.objects.x_509 import X509
from castellan.key_manager.key_manager import KeyManager
from cryptography.hazmat.primitives.serialization import (
    load_der_private_key,
    load_der_public_key,
    load_pem_private_key,
    load_pem_public_key,
)
from keystoneauth1.noauth import NoAuth
from oslo_config.cfg import ConfigOpts
from oslo_context.context import RequestContext

from servers import fetch, free_ports, running

env = os.environ

BARBICAN = """\
[DEFAULT]
host_href = {url}
db_auto_create = true
max_allowed_secret_in_bytes = 200000
max_allowed_request_size_in_bytes = 200000
[database]
connection = sqlite:///barbican.sqlite
"""
# The settings in docs/reference/clients/openstack.md.
PLUGINS = {
    "vault": """\
[secretstore]
enabled_secretstore_plugins = vault_plugin
[vault_plugin]
vault_url = {VAULT_URL}
approle_role_id = {VAULT_ROLE}
approle_secret_id = {VAULT_SECRET}
kv_mountpoint = secret
ssl_ca_crt_file = {CA}
""",
    "kmip": """\
[secretstore]
enabled_secretstore_plugins = kmip_plugin
[kmip_plugin]
host = {KMIP_HOST}
port = {KMIP_PORT}
certfile = {KMIP_CERT}
keyfile = client.key
ca_certs = {CA}
""",
}


class KeystoneHeaders(NoAuth):
    """Sets the headers that Keystone's middleware would set."""

    def get_headers(self, session: object) -> dict[str, str]:
        return {"X-Identity-Status": "Confirmed", "X-Project-Id": "shop", "X-User-Id": "cinder", "X-Roles": "member"}


class Context(RequestContext):
    def get_auth_plugin(self) -> NoAuth:
        return KeystoneHeaders()


CONTEXT = Context(project_id="shop")


@contextlib.contextmanager
def fails(kind: type[Exception], text: str = "") -> Iterator[None]:
    try:
        yield
    except kind as error:
        assert text in str(error), error
    else:
        raise AssertionError(f"expected {kind.__name__}")


def connect(directory: Path, backend: str, settings: dict[str, str]) -> KeyManager:
    lines = ["[key_manager]", f"backend = {backend}", f"[{backend}]", *map(" = ".join, settings.items())]
    file = directory / "castellan.conf"
    file.write_text("\n".join(lines))
    configuration = ConfigOpts()
    configuration([], default_config_files=[str(file)], default_config_dirs=[])
    return key_manager.API(configuration)


def read(keys: KeyManager, key_id: str) -> bytes:
    value = keys.get(CONTEXT, key_id).get_encoded()
    assert value, f"{key_id} has no value"
    return value.encode() if isinstance(value, str) else value


def check_objects(keys: KeyManager) -> None:
    """Generates, stores, reads and deletes each type of object."""
    volume_key = keys.create_key(CONTEXT, "AES", 256)
    assert len(read(keys, volume_key)) == 32

    private_id, public_id = keys.create_key_pair(CONTEXT, "RSA", 2048)
    private, public = read(keys, private_id), read(keys, public_id)
    # Castellan's back end for Vault returns PEM, and that for Barbican returns DER.
    if private.startswith(b"-----"):
        assert load_pem_private_key(private, None).public_key() == load_pem_public_key(public)
    else:
        assert load_der_private_key(private, None).public_key() == load_der_public_key(public)

    certificate = subprocess.check_output(["openssl", "x509", "-in", env["KMIP_CERT"], "-outform", "DER"])
    key, data = os.urandom(32), os.urandom(1000)
    objects: list[tuple[ManagedObject, bytes]] = [
        # Barbican's KMIP plug-in stores a key only if its algorithm is in lower case.
        (SymmetricKey("aes", 256, key), key),
        (Passphrase(b"correct horse"), b"correct horse"),
        (OpaqueData(data), data),
        (X509(certificate), certificate),
    ]
    for stored, value in objects:
        key_id = keys.store(CONTEXT, stored)
        assert read(keys, key_id) == value, type(stored)
        keys.delete(CONTEXT, key_id)
        with fails(ManagedObjectNotFoundError):
            keys.get(CONTEXT, key_id)


def check_castellan(directory: Path) -> None:
    address = {"vault_url": env["VAULT_URL"], "ssl_ca_crt_file": env["CA"]}
    approle = {"approle_role_id": env["VAULT_ROLE"], "approle_secret_id": env["VAULT_SECRET"]}
    check_objects(connect(directory, "vault", address | approle))

    # Castellan reports a stored key after most statuses, so these writes need one that it knows as an error.
    token = address | {"root_token_id": env["VAULT_TOKEN"]}
    for mistake in [{"kv_version": "1"}, {"kv_mountpoint": "kv"}, {"namespace": "openstack"}]:
        with fails(Forbidden):
            connect(directory, "vault", token | mistake).create_key(CONTEXT, "AES", 256)

    # A second run finds the mounts declared, and gets 400.
    for version in ["1", "2"]:
        mount = f"openstack-v{version}"
        declaration = json.dumps({"type": "kv", "options": {"version": version}}).encode()
        request = Request(
            f"{env['VAULT_URL']}/v1/sys/mounts/{mount}", declaration, {"X-Vault-Token": env["VAULT_TOKEN"]}
        )
        try:
            fetch(request, ssl.create_default_context(cafile=env["CA"]))
        except HTTPError as error:
            assert b"already in use" in error.read(), error
        check_objects(connect(directory, "vault", token | {"kv_mountpoint": mount, "kv_version": version}))


def check_barbican(directory: Path, plugin: str) -> None:
    [port] = free_ports(1)
    url = f"http://127.0.0.1:{port}"
    (directory / "barbican.conf").write_text(BARBICAN.format(url=url) + PLUGINS[plugin].format_map(env))
    # Barbican refuses a key with any other mode.
    Path(shutil.copy(env["KMIP_KEY"], directory / "client.key")).chmod(0o400)
    command = [sys.executable, str(Path(__file__).resolve().with_name("barbican_server.py")), str(port)]
    with running(command, directory, lambda: socket.create_connection(("127.0.0.1", port)).close()):
        keys = connect(directory, "barbican", {"barbican_endpoint": url})
        check_objects(keys)
        # The gateway refuses a secret of this size, and Barbican must not report it as stored.
        with fails(KeyManagerError, "Internal Server Error"):
            keys.store(CONTEXT, OpaqueData(os.urandom(70_000)))


with tempfile.TemporaryDirectory() as temporary:
    if sys.argv[1] == "castellan":
        check_castellan(Path(temporary))
    else:
        check_barbican(Path(temporary), sys.argv[1])
