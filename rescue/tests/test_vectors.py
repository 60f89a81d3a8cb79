"""Compares each step with docs/backup-vectors.json."""

import json
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from mesh import REPOSITORY
from support import Rescue

from keymesh_rescue import ciphers, clients, encoding, group
from keymesh_rescue.holder import HolderKey
from keymesh_rescue.keys import find_key, find_version
from keymesh_rescue.request import Roots, Wanted, choose
from keymesh_rescue.volumes import find_copy

VECTORS = json.loads((REPOSITORY / "docs/backup-vectors.json").read_text())
raw = bytes.fromhex


def test_notation() -> None:
    vector = VECTORS["notation"]
    parts = [raw(part) for part in vector["parts"]]
    assert encoding.frame(*parts).hex() == vector["frame"]
    assert encoding.frame(*encoding.counted(parts)).hex() == vector["frame_of_list"]
    assert ciphers.hash_bytes(vector["purpose"], *parts).hex() == vector["H"]
    assert ciphers.hash_scalar(vector["purpose"], *parts) == group.scalar(raw(vector["HS"]))
    assert group.SECOND_G.hex() == vector["second_generator"]


@pytest.mark.parametrize("vector", VECTORS["holders"])
def test_holder_keys(vector: Any) -> None:
    key = HolderKey.parse(vector["text"])
    assert (key.seed.hex(), key.text().strip()) == (vector["seed"], vector["text"])
    assert key.public.hex() == vector["public_sealing_key"]
    assert ciphers.sha256(ciphers.xwing_public(key.hybrid)).hex() == vector["public_hybrid_key_sha256"]


@pytest.mark.parametrize("vector", VECTORS["backups"])
def test_backups(released: Path, vector: Any) -> None:
    tenants = Rescue(released / vector["archive"].removesuffix(".tar.xz") / vector["file"]).tenants()
    found = {t.document.id.hex(): (len(t.document.parents), len(t.document.ciphertexts)) for t in tenants}
    assert found == {
        d["id"]: (d["statements"], d["ciphertexts"]) for d in vector["documents"] if d["id"] != vector["mesh"]
    }


@pytest.mark.parametrize("vector", VECTORS["keys"], ids=lambda vector: vector["path"])
def test_from_shares_to_value(rescue: Rescue, vector: Any) -> None:
    tenant, key = find_key(rescue.tenants(), vector["path"])
    version = find_version(key, f"ver_{vector['version']}")
    target = choose(Wanted(tenant, key, version), Roots(tenant.document))
    sharing, capsule = VECTORS["sharings"][vector["tenant"]], vector["capsule"]
    assert (key.id.hex(), target.capsule.label.hex()) == (vector["key"], capsule["label"])
    assert target.sharing.public_hash.hex() == sharing["root_public"]
    (committee,), points, mask_shares = target.sharing.committees, {}, {}
    for partial, expected in zip(capsule["partials"], sharing["committees"][0]["shares"], strict=True):
        holder, binding = target.sharing.holders.holders[partial["holder"] - 1], raw(partial["binding"])
        share = committee.share(holder, rescue.key(str(holder)))
        assert share == group.scalar(raw(expected["share"]))
        with patch.object(group, "random_scalar", return_value=group.scalar(raw(partial["proof_nonce"]))):
            encoded = target.capsule.partial(0, holder.index, share, binding)
        assert encoded.hex() == partial["bytes"]
        public = committee.public_share(holder.index)
        points[holder.index] = [target.capsule.verify_partial(encoded, 0, holder.index, public, binding)]
        mask_shares[holder.index] = target.mask[1].shares(holder.index, rescue.key(str(holder))) if target.mask else {}
    value = target.capsule.open(points)
    assert value.hex() == capsule["payload"]
    if target.mask:
        secrets = [raw(each["set_secret"]) for each in VECTORS["set_secrets"]["sets"]]
        assert [target.mask[1].secret(number, 2, mask_shares)[0] for number in range(len(secrets))] == secrets
        value = target.mask[0].unmask(target.capsule, value, secrets)
    if target.source.generation:
        value = tenant.open_leased(key, version, target.source.generation, value)
    assert value.hex() == vector["value"]


def test_header_copy(rescue: Rescue) -> None:
    vector = VECTORS["header_copy"]
    copy = find_copy(*find_key(rescue.tenants(), f"key_{vector['key']}"), None)
    assert copy.open(raw(vector["version_value"]))[0].hex() == vector["volume_key"]


@pytest.mark.parametrize("vector", VECTORS["records"])
def test_records(vector: Any) -> None:
    record = clients.Record.open(raw(vector["ciphertext"]), raw(vector["key"]), raw(vector["index_value"]))
    assert (record.name, record.attributes.hex()) == (vector["name"], vector["attributes"])
