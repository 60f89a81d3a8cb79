"""Rescues keys from a backup that the programs of this checkout create. Its first root has two committees."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from mesh import VALUES, Mesh, eventually
from support import Rescue, cryptsetup

from keymesh_rescue import segments
from keymesh_rescue.backup import Kind
from keymesh_rescue.holder import HolderKey


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    mesh = Mesh(tmp_path_factory.mktemp("mesh"))

    def back_up(name: str, *selectors: str) -> None:
        """Custodians deal in the background, so this fails until the backup has all that the keys need."""
        (mesh.directory / name).unlink(missing_ok=True)
        mesh.run(f"keymesh backup create {name} --to safe.holder")
        rescue = Rescue(mesh.directory / name)
        rescue.request(*selectors, *(["--without", first_holders] if first_holders else [])).succeeded()

    try:
        first_holders = ""
        mesh.fill()
        eventually(lambda: back_up("new.backup", "--key", "app/leased/later-leased"))
        (tenant,) = Rescue(mesh.directory / "new.backup").tenants()
        first_holders = f"stm_{tenant.document.of_kind(Kind.NAME_HOLDERS)[0].id.hex()}"
        (mesh.directory / "first-holders").write_text(first_holders)
        mesh.replace_root()
        eventually(lambda: back_up("replaced.backup", "--key", "app/leased/leased", "--key", "app/leased/later-leased"))
        mesh.back_up_continuously()
        eventually(lambda: Rescue(mesh.directory / "continuous").request("--key", "app/quorum/renamed").succeeded())
    finally:
        mesh.stop()
    return mesh.directory


@pytest.mark.parametrize(
    ("path", "name"),
    [
        ("app/quorum/renamed", "quorum"),
        ("app/leased/leased", "leased"),
        ("app/quorum/later-quorum", "later-quorum"),
        ("app/leased/later-leased", "later-leased"),
    ],
)
def test_keys(directory: Path, path: str, name: str) -> None:
    rescue = Rescue(directory / "new.backup")
    seen = rescue.ask("--key", path)
    assert f"created as {path.replace('renamed', 'quorum')}\n" in seen
    assert "ALL SET SECRETS" in seen
    assert rescue.value("--key", path) == VALUES[name]


def test_volume_with_a_machines_own_key(directory: Path) -> None:
    rescue, volume = Rescue(directory / "new.backup"), directory / "db-1/data.img"
    assert "app/quorum/db-1.data" in rescue.ask("--volume", volume)
    assert (
        cryptsetup("open", "--test-passphrase", "--key-file", "-", volume, stdin=rescue.value("--volume", volume)) == 0
    )


def test_vault_secrets(directory: Path) -> None:
    rescue = Rescue(directory / "new.backup")
    names = ["kv/secret/app", "kv/kv1-old/app", "kv/secret/gone", "mount/team"]
    rescue.ask(*(f"--secret={name}" for name in names), "--all-versions")

    def password(*options: object) -> object:
        return json.loads(rescue.value("--secret", *options))["password"]

    assert password("kv/kv1-old/app") == "plain"
    assert password("kv/secret/app") == "third"
    assert password("kv/secret/app", "--number", 1) == "first"
    assert "add --deleted" in rescue.open("--secret", "kv/secret/app", "--number", 2).failed()
    assert password("kv/secret/app", "--number", 2, "--deleted") == "second"
    assert "add --deleted" in rescue.open("--secret", "kv/secret/gone").failed()
    assert password("kv/secret/gone", "--deleted") == "gone"
    assert "a setting" in rescue.open("--secret", "mount/team").failed()
    assert "restore the mesh" in rescue.open("--secret", "transit/transit/orders").failed()


@pytest.mark.parametrize("name", ["leased", "later-leased"])
def test_holders_of_a_new_root_open_a_copied_generation(directory: Path, name: str) -> None:
    rescue, holders = Rescue(directory / "replaced.backup"), ["safe", "hugo"]
    rescue.ask("--key", f"app/leased/{name}", "--without", (directory / "first-holders").read_text(), holders=holders)
    assert rescue.value("--key", f"app/leased/{name}", answers=holders) == VALUES[name]


def test_continuous_backup_with_a_damaged_segment(directory: Path) -> None:
    (directory / "continuous/00000007-0123456789abcdef").write_bytes(b"keymesh segment\n")
    rescue = Rescue(directory / "continuous")
    assert "skipping" in rescue.request("--key", "app/quorum/later-quorum").succeeded()
    for holder in ["hanna", "hugo"]:
        rescue.answer(holder).succeeded()
    assert rescue.value("--key", "app/quorum/later-quorum") == VALUES["later-quorum"]

    other = Rescue(directory / "continuous")
    other.source[-1] = other.key_file("hanna")
    assert "use the key of one of these: safe" in other.request("--key", "app/quorum/renamed").failed()


def test_key_whose_ancestors_are_missing(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tenant,) = Rescue(directory / "new.backup").tenants()
    lost, open_segment = tenant.document.of_kind(Kind.CREATE_KEY)[0].signed, segments._open

    def open_with_gap(data: bytes, key: HolderKey) -> segments.Segment:
        segment = open_segment(data, key)
        return replace(segment, statements=[statement for statement in segment.statements if statement != lost])

    monkeypatch.setattr(segments, "_open", open_with_gap)
    rescue = Rescue(directory / "continuous")
    rescue.ask("--key", "app/quorum/later-quorum")
    assert rescue.value("--key", "app/quorum/later-quorum") == VALUES["later-quorum"]
