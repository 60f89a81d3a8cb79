"""Mistakes, damaged files and false answers."""

import os
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest
from support import Rescue, run

from keymesh_rescue import files, request
from keymesh_rescue.backup import Document, Kind
from keymesh_rescue.encoding import Fields, InvalidError, RescueError, cbor
from keymesh_rescue.holder import HolderKey
from keymesh_rescue.keys import find_key
from keymesh_rescue.masks import BackUp
from keymesh_rescue.sharing import Committee, sharings

KEY = "--key", "app/blind/quorum"
ALL = "hanna", "heidi", "hugo"


def expected(rescue: Rescue) -> bytes:
    return bytes.fromhex((rescue.backup.parent / "masked/quorum.value").read_text())


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda data: data[:-1], "ends too early; copy the backup again"),
        (lambda data: b"", "not a backup"),
        (lambda data: data + b"\n", "continues after its last part"),
        (lambda data: data.replace(b"\n", b"\r\n"), "saved the file as text"),
        (lambda data: b"\xef\xbb\xbf" + data, "saved the file as text"),
        (lambda data: data[:15] + b"\xff" * 4 + data[19:], "claims 4294967295 bytes"),
        (lambda data: data[:-1] + bytes([data[-1] ^ 1]), "does not decrypt"),
    ],
)
def test_damaged_backup(rescue: Rescue, tmp_path: Path, change: Callable[[bytes], bytes], message: str) -> None:
    (tmp_path / "backup").write_bytes(change(rescue.backup.read_bytes()))
    assert message in run("list", tmp_path / "backup", *rescue.source[1:]).failed()


def test_wrong_keys_and_names(rescue: Rescue) -> None:
    assert "one of these: safe" in run("list", rescue.backup, "--backup-key", rescue.key_file("hugo")).failed()
    assert "No such file" in run("list", rescue.backup, "--backup-key", rescue.key_file("missing")).failed()
    assert "the wrong one" in run("list", rescue.backup, "--backup-key", rescue.backup).failed()
    assert "has no key app/typo" in rescue.request("--key", "app/typo").failed()
    assert "NAMESPACE/KEYRING/KEY" in rescue.request("--key", "db-1").failed()
    assert "kv/MOUNT/PATH" in rescue.request("--secret", "secret/app").failed()
    assert "no recovery holders" in rescue.request("--key", "web/disks/www").failed()
    assert "several tenants" in rescue.request(*KEY, "--key", "payments/vault/db-1").failed()
    assert "no readable LUKS2 header" in rescue.request("--volume", rescue.backup).failed()
    rescue.request(*KEY).succeeded()
    assert "hanna, heidi, hugo" in rescue.answer("safe").failed()
    assert rescue.code in run("show", rescue.file).succeeded()


def test_holder_has_to_enter_the_code_and_agree(rescue: Rescue) -> None:
    rescue.request(*KEY).succeeded()
    for typed in ["", "yes\nyes\n", f"{rescue.code[:-1]}\nyes\n", f"{rescue.code}\n", f"{rescue.code}\nno\n"]:
        rescue.answer("hanna", typed).failed()
        assert not (rescue.directory / "hanna").exists()
    rescue.answer("hanna", f"{rescue.code.upper().replace('-', ' ')}\r\nYes\r\n").succeeded()


def test_answers_open_only_the_requested_key(rescue: Rescue) -> None:
    rescue.ask(*KEY)
    assert "does not include app/blind/disk" in rescue.open("--key", "app/blind/disk").failed()


def test_holder_refuses_the_capsule_of_another_key(rescue: Rescue) -> None:
    tenants = rescue.tenants()
    (tenant, named), (_, other) = find_key(tenants, "app/blind/quorum"), find_key(tenants, "app/blind/disk")
    target = request.choose(request.Wanted(tenant, other, other.versions[0]), request.Roots(tenant.document))
    version = replace(other.versions[0], id=named.versions[0].id)
    with pytest.raises(InvalidError, match="does not belong to this key"):
        request.Target.verify(tenant, named, version, tenant.sources(named, version)[0], target.sharing)


def test_too_few_repeated_and_foreign_answers(rescue: Rescue) -> None:
    other = Rescue(rescue.backup)
    other.ask(*KEY, holders=["hugo"])
    rescue.ask(*KEY, holders=["hanna"])
    text = rescue.open(*KEY, answers=["hanna", "hanna", str(other.directory / "hugo")]).failed()
    assert "hanna has already answered" in text
    assert "hugo: it answers another request" in text
    assert "needs the answers of 2 of hanna, heidi, hugo, but has those of hanna;" in text
    assert not (rescue.directory / "value").exists()


@pytest.mark.parametrize(
    ("owner", "method", "message"),
    [(Committee, "share", "claims to be from {}, but is false"), (BackUp, "open", "{} has a false share")],
)
def test_false_answer_is_named(rescue: Rescue, owner: type, method: str, message: str) -> None:
    rescue.ask(*KEY, holders=["heidi", "hugo"])
    with patch.object(owner, method, return_value=7):
        rescue.answer("hanna").succeeded()
    assert "hanna" in rescue.open(*KEY).failed()
    assert message.format("hanna") in rescue.open(*KEY, answers=ALL).succeeded()
    assert (rescue.directory / "value").read_bytes() == expected(rescue)


def test_false_deal_is_named_and_can_be_avoided(rescue: Rescue) -> None:
    tenant, key = find_key(rescue.tenants(), KEY[1])
    sharing = sharings(tenant.document, key.keyring.first_root)[0]
    first, second = sharing.committees[0].deals
    false = replace(sharing.committees[0], deals=[replace(first, boxes=second.boxes), second])
    with pytest.raises(RescueError, match=f"--without stm_{first.statement.id.hex()}"):
        false.share(sharing.holders.holders[0], rescue.key("hanna"))
    rescue.ask(*KEY, "--without", f"stm_{first.statement.id.hex()}")
    assert rescue.value(*KEY) == expected(rescue)


def test_root_with_an_hsm_is_refused(rescue: Rescue) -> None:
    tenant, key = find_key(rescue.tenants(), KEY[1])
    tenant.document.statement(key.keyring.first_root, Kind.PROPOSE_ROOT).content.items.append([])
    with pytest.raises(RescueError, match="needs a key in an HSM"):
        request.create([request.Wanted(tenant, key, key.versions[0])], HolderKey(bytes(32)).recipient("requester"))


def test_false_signature_is_refused(rescue: Rescue) -> None:
    document = rescue.tenants()[0].document
    signed = Fields.decode(document.statements[document.id].signed)
    with pytest.raises(InvalidError, match="signature is invalid"):
        Document(document.id).add_statement(cbor(*signed.items[:3], bytes(64)))


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_text_files_survive_editors(rescue: Rescue, tmp_path: Path, encoding: str) -> None:
    rescue.ask(*KEY)
    for path in rescue.directory.iterdir():
        path.write_text(path.read_text(), encoding, newline="\r\n")
    assert rescue.value(*KEY) == expected(rescue)
    (tmp_path / "key").write_text(rescue.key_file("hugo").read_text().upper(), encoding, newline="\r\n")
    assert files.read_key(tmp_path / "key") == rescue.key("hugo")


def test_key_goes_only_to_a_new_file_or_a_descriptor(rescue: Rescue, tmp_path: Path) -> None:
    rescue.ask(*KEY)
    (tmp_path / "link").symlink_to(tmp_path / "elsewhere")
    for path in [rescue.file, tmp_path / "link"]:
        assert "exists" in run(*rescue.open_arguments(*KEY, "--out", path)).failed()
    assert "is not open" in run(*rescue.open_arguments(*KEY, "--out-fd", 999)).failed()
    controller, terminal = os.openpty()
    assert "is a terminal" in run(*rescue.open_arguments(*KEY, "--out-fd", terminal)).failed()
    os.close(controller)
    os.close(terminal)
    program = Path(sys.executable).with_name("keymesh-rescue")
    done = subprocess.run([str(program), *rescue.open_arguments(*KEY, "--out-fd", 1)], capture_output=True, check=True)
    assert done.stdout == expected(rescue)
