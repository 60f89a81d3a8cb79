"""Rescues keys from the stored backups of released versions."""

import json
import shlex
from pathlib import Path

import pytest
from support import Rescue, cryptsetup, run

BACKUPS = ["9ccb58a/demo.backup", "a10ec0a/demo.backup"]


@pytest.mark.parametrize(
    ("backup", "image"),
    [
        *((backup, "data.img") for backup in BACKUPS),
        (BACKUPS[0], "adopted.img"),
        ("a10ec0a/masked.backup", "masked/disk.img"),
    ],
)
def test_volume_opens(released: Path, backup: str, image: str) -> None:
    rescue = Rescue(released / backup)
    volume = rescue.backup.parent / image
    rescue.ask("--volume", volume)
    key = rescue.value("--volume", volume)
    assert cryptsetup("open", "--test-passphrase", "--key-file", "-", volume, stdin=key) == 0
    assert (rescue.directory / "value").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("backup", BACKUPS)
def test_secrets_of_clients(released: Path, backup: str) -> None:
    rescue = Rescue(released / backup)
    expected = json.loads((rescue.backup.parent / "expected-values.json").read_text())
    seen = rescue.ask("--secret", "kv/secret/app", "--secret", "array-1", "--all-versions")
    assert "names and attributes of ALL objects" in seen and "IMPORTED FROM VAULT" in seen
    versions = expected["vault"]["secret/app"]
    assert json.loads(rescue.value("--secret", "kv/secret/app")) == versions["2"]
    assert json.loads(rescue.value("--secret", "kv/secret/app", "--number", 1)) == versions["1"]
    assert rescue.value("--secret", expected["kmip"]["identifier"]).hex() == expected["kmip"]["array-1"]


@pytest.mark.parametrize("path", ["app/blind/quorum", "app/fast/leased"])
def test_masked_keys(rescue: Rescue, path: str) -> None:
    name = path.rpartition("/")[2]
    seen = rescue.ask("--key", path)
    assert "ALL SET SECRETS" in seen and "NO AUDIT LOG" in seen and rescue.code not in seen
    assert ("WHOLE GENERATION" in seen) == (name == "leased")
    assert rescue.value("--key", path).hex() == (rescue.backup.parent / f"masked/{name}.value").read_text().strip()


def test_header_copy_has_the_volume_key(rescue: Rescue) -> None:
    volume, value = rescue.backup.parent / "masked/disk.img", rescue.directory / "value"
    rescue.ask("--header", "app/blind/disk")
    advice = rescue.open("--header", "app/blind/disk").succeeded()
    assert cryptsetup("open", "--test-passphrase", "--volume-key-file", value, volume) == 0
    header = rescue.directory / "new.header"
    words = shlex.split(next(line for line in advice.splitlines() if "luksFormat" in line))[1:]
    command = [{"new.header": header, "KEY_FILE": value, "DEVICE": volume}.get(word, word) for word in words]
    assert cryptsetup(*command, "--pbkdf", "pbkdf2", "--pbkdf-force-iterations", 1000, "-q", stdin=b"new") == 0
    assert cryptsetup("isLuks", header) == 0


@pytest.mark.parametrize("backup", BACKUPS)
def test_list_has_the_keys_that_the_nodes_listed(released: Path, backup: str) -> None:
    rescue = Rescue(released / backup)
    lines = run("list", *rescue.source).succeeded().splitlines()
    for key in json.loads((rescue.backup.parent / "expected-keys.json").read_text())["keys"]:
        (line,) = [line for line in lines if line.endswith(key["key"])]
        assert line.startswith(f"  {key['path']} ({key['class']}")
        assert key["state"] == "active" or key["state"] in line
    assert "    CANNOT BE OPENED: it has no recovery holders" in lines
