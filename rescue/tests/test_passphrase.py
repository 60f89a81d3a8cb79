"""Keys with a passphrase, as the specification shows them and as keymesh writes them."""

import os
import subprocess
import sys
from pathlib import Path
from unittest.mock import patch

import pytest
from mesh import PROGRAMS, REPOSITORY

from keymesh_rescue import files
from keymesh_rescue.encoding import RescueError
from keymesh_rescue.holder import HolderKey

BLOCKS = (REPOSITORY / "docs/internals/backup-format.md").read_text().split("```")
PLAIN, PROTECTED = (
    next(block.removeprefix("text\n") for block in BLOCKS if block.startswith(f"text\n{start}"))
    for start in ("btrxg", "keymesh holder key")
)


@pytest.fixture
def example(tmp_path: Path) -> Path:
    (tmp_path / "key").write_text(PROTECTED)
    return tmp_path / "key"


def test_typed_passphrase(example: Path) -> None:
    terminal = os.open(os.devnull, os.O_RDWR)
    with patch("os.open", return_value=terminal), patch("getpass.getpass", side_effect=["wrong", "correct horse"]):
        assert files.read_key(example) == HolderKey.parse(PLAIN)


def test_key_that_keymesh_protected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    key, passphrase = tmp_path / "key", tmp_path / "passphrase"
    files.write_new(key, PLAIN.encode())
    monkeypatch.setenv(files.PASSPHRASE_FILE, str(passphrase))
    passphrase.write_text("cr\u00e8me br\u00fbl\u00e9e\r\n", encoding="utf-8-sig")
    command = [PROGRAMS / "keymesh", "--context", tmp_path / "context.toml", "holder", "protect", key]
    subprocess.run([str(word) for word in command], check=True, timeout=60)
    passphrase.write_text("cre\u0300me bru\u0302le\u0301e\n", encoding="utf-8")
    assert files.read_key(key) == HolderKey.parse(PLAIN)
    passphrase.write_text("another one")
    with pytest.raises(RescueError, match="not the passphrase"):
        files.read_key(key)


def test_no_terminal(example: Path) -> None:
    program = [sys.executable, "-c", "from keymesh_rescue.cli import main; raise SystemExit(main())"]
    command = [*program, "list", "demo.backup", "--backup-key", str(example)]
    done = subprocess.run(command, start_new_session=True, capture_output=True, text=True, timeout=60)
    assert done.returncode == 1 and files.PASSPHRASE_FILE in done.stderr


def test_damage_is_no_wrong_passphrase(example: Path) -> None:
    for damaged in (PROTECTED[:-9], PROTECTED.replace("AAEC", "AAED")):
        example.write_text(damaged)
        with pytest.raises(RescueError, match="damaged"):
            files.read_key(example)
