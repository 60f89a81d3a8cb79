"""hvac stores secrets and encrypts data, and recognises errors by Vault's texts."""

import base64
import contextlib
import os
import uuid

import hvac
from hvac.exceptions import Forbidden, InvalidPath, InvalidRequest

env = os.environ


@contextlib.contextmanager
def fails(kind, text=""):
    try:
        yield
    except kind as error:
        assert text in str(error), error
    else:
        raise AssertionError(f"expected {kind.__name__}")


vault = hvac.Client(env["VAULT_URL"], verify=env["CA"])
with fails(InvalidRequest, "invalid role or secret ID"):
    vault.auth.approle.login(env["VAULT_ROLE"], "a wrong secret")
vault.auth.approle.login(env["VAULT_ROLE"], env["VAULT_SECRET"])
assert vault.is_authenticated()
assert vault.auth.token.renew_self()["auth"]["lease_duration"] > 0

secrets, path = vault.secrets.kv.v2, f"shop/{uuid.uuid4()}"


def read(version=None):
    return secrets.read_secret_version(path, version=version, raise_on_deleted_version=True)["data"]["data"]


with fails(InvalidPath):
    read()
secrets.create_or_update_secret(path, {"user": "shop", "password": "one"}, cas=0)
with fails(InvalidRequest, "check-and-set parameter did not match the current version"):
    secrets.create_or_update_secret(path, {"password": "another"}, cas=0)
secrets.patch(path, {"password": "two"})
assert read() == {"user": "shop", "password": "two"}
assert read(version=1)["password"] == "one"
assert path.split("/")[1] in secrets.list_secrets("shop")["data"]["keys"]

secrets.delete_latest_version_of_secret(path)
with fails(InvalidPath):
    read()
secrets.undelete_secret_versions(path, [2])
assert read()["password"] == "two"
secrets.destroy_secret_versions(path, [1])
with fails(InvalidPath):
    read(version=1)
secrets.delete_metadata_and_all_versions(path)
with fails(InvalidPath):
    secrets.read_secret_metadata(path)

for mount in ("team/production", "team/staging"):
    secrets.create_or_update_secret(path, {"password": mount}, cas=0, mount_point=mount)
found = secrets.read_secret_version(path, mount_point="team/production", raise_on_deleted_version=True)
assert found["data"]["data"] == {"password": "team/production"}
staging = hvac.Client(env["VAULT_URL"], vault.token, verify=env["CA"], namespace="staging")
with fails(Forbidden, "namespace"):
    staging.secrets.kv.v2.create_or_update_secret(path, {"password": "another"})
with fails(InvalidRequest, "skip_child_token"):
    vault.auth.token.create()
assert vault.sys.read_health_status(active_code=299, method="GET").status_code == 299

old = vault.secrets.kv.v1
old.create_or_update_secret(path, {"password": "one"}, mount_point="kv")
assert old.read_secret(path, mount_point="kv")["data"] == {"password": "one"}

transit, key = vault.secrets.transit, f"shop-{uuid.uuid4()}"
transit.create_key(key)
plaintexts = [base64.b64encode(text).decode() for text in (b"one", b"two")]
encrypted = transit.encrypt_data(key, batch_input=[{"plaintext": text} for text in plaintexts])
encrypted = [{"ciphertext": result["ciphertext"]} for result in encrypted["data"]["batch_results"]]
assert encrypted[0]["ciphertext"].startswith("vault:v1:")
transit.rotate_key(key)
encrypted[0]["ciphertext"] = transit.rewrap_data(key, encrypted[0]["ciphertext"])["data"]["ciphertext"]
assert encrypted[0]["ciphertext"].startswith("vault:v2:")
decrypted = transit.decrypt_data(key, batch_input=encrypted)["data"]["batch_results"]
assert [result["plaintext"] for result in decrypted] == plaintexts
data_key = transit.generate_data_key(key, "plaintext")["data"]
assert transit.decrypt_data(key, data_key["ciphertext"])["data"]["plaintext"] == data_key["plaintext"]
with fails(InvalidRequest):
    transit.decrypt_data(key, "vault:v1:bm90IG91cnM=")

vault.auth.token.revoke_self()
with fails(Forbidden, "permission denied"):
    transit.read_key(key)

permanent = hvac.Client(env["VAULT_URL"], env["VAULT_TOKEN"], verify=env["CA"])
assert permanent.secrets.transit.read_key(key)["data"]["latest_version"] == 2
