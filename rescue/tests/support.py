"""Runs the commands as a requester and holders would."""

import io
import re
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

from keymesh_rescue import cli, files
from keymesh_rescue.backup import read_backup
from keymesh_rescue.holder import HolderKey
from keymesh_rescue.keys import Tenant


@dataclass
class Result:
    status: int
    text: str

    def succeeded(self) -> str:
        assert self.status == 0, self.text
        return self.text

    def failed(self) -> str:
        assert self.status == 1, self.text
        return self.text


def run(*arguments: object, stdin: str = "") -> Result:
    output = io.StringIO()
    with (
        redirect_stdout(output),
        redirect_stderr(output),
        patch("sys.stdin", io.TextIOWrapper(io.BytesIO(stdin.encode()))),
    ):
        status = cli.main([str(argument) for argument in arguments])
    return Result(status, output.getvalue())


def cryptsetup(*arguments: object, stdin: bytes = b"") -> int:
    program = shutil.which("cryptsetup") or "/usr/sbin/cryptsetup"
    return subprocess.run([program, *map(str, arguments)], input=stdin, timeout=60).returncode


class Rescue:
    """One rescue from a backup, which is next to the holders' keys."""

    def __init__(self, backup: Path) -> None:
        self.backup = backup
        self.directory = Path(tempfile.mkdtemp(dir=backup.parent))
        self.file = self.directory / "rescue.request"
        self.source = [backup, "--backup-key", self.key_file("safe")]
        self.code = ""

    def key_file(self, name: str) -> Path:
        return self.backup.parent / f"{name}.holder-key"

    def key(self, name: str) -> HolderKey:
        return files.read_key(self.key_file(name))

    def tenants(self) -> list[Tenant]:
        with self.backup.open("rb") as stream:
            return [Tenant(document) for document in read_backup(stream, self.key("safe")).tenants]

    def request(self, *selectors: object) -> Result:
        result = run("request", *self.source, *selectors, "--out", self.file)
        self.code = "".join(re.findall(r"telephone: (\S+)", result.text))
        return result

    def answer(self, name: str, typed: str | None = None) -> Result:
        stdin = f"{self.code}\nyes\n" if typed is None else typed
        return run("answer", self.file, "--holder", self.key_file(name), "--out", self.directory / name, stdin=stdin)

    def ask(self, *selectors: object, holders: Sequence[str] = ("hanna", "hugo")) -> str:
        """Returns what the last holder saw."""
        self.request(*selectors).succeeded()
        return [self.answer(name).succeeded() for name in holders][-1]

    def open_arguments(self, *options: object, answers: Sequence[str] = ("hanna", "hugo")) -> list[str]:
        paths = [self.directory / name for name in answers]
        return list(map(str, ["open", *self.source, "--request", self.file, "--answers", *paths, *options]))

    def open(self, *options: object, answers: Sequence[str] = ("hanna", "hugo")) -> Result:
        (self.directory / "value").unlink(missing_ok=True)
        return run(*self.open_arguments(*options, "--out", self.directory / "value", answers=answers))

    def value(self, *options: object, answers: Sequence[str] = ("hanna", "hugo")) -> bytes:
        self.open(*options, answers=answers).succeeded()
        return (self.directory / "value").read_bytes()
