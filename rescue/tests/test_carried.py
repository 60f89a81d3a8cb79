"""Files as mail programs and damaged disks leave them."""

import io
import json
from collections.abc import Callable
from pathlib import Path

import pytest

from keymesh_rescue import files
from keymesh_rescue.holder import HolderKey
from keymesh_rescue.volumes import read_token


@pytest.mark.parametrize(
    "wrap",
    [
        lambda text: "> " + text.replace("\n", "\r\n> "),
        lambda text: f"```text\n{text}```\n",
        lambda text: f"```{text}```",
        lambda text: f"\u201c{text.strip()}\u201d",
        lambda text: "  > ```\n  > " + json.dumps(text) + "\n  > ```\n",
    ],
)
def test_wrapped_key(tmp_path: Path, wrap: Callable[[str], str]) -> None:
    key = HolderKey(bytes(range(32)))
    (tmp_path / "key").write_text(wrap(key.text()), encoding="utf-8")
    assert files.read_key(tmp_path / "key") == key


@pytest.mark.parametrize("damaged", [slice(0, 8192), slice(4100, 4110)])
def test_second_header(released: Path, damaged: slice) -> None:
    disk = bytearray((released / "a10ec0a/masked/disk.img").read_bytes()[: 1 << 20])
    token = read_token(io.BytesIO(disk))
    disk[damaged] = b"x" * (damaged.stop - damaged.start)
    assert read_token(io.BytesIO(disk)) == token
