"""The tokens of LUKS2 volumes, and the copies of their headers."""

import json
import shlex
from dataclasses import dataclass
from typing import BinaryIO

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from .backup import Kind, Statement
from .ciphers import hkdf, sha256, stored, verify_signature
from .encoding import InvalidError, RescueError, cbor, printable, require
from .keys import Key, Tenant

MAX_METADATA = 4 << 20
MAX_COPY = 2 << 10


@dataclass(frozen=True)
class Token:
    key: str
    version: str
    root_hash: bytes | None


def _newest_metadata(data: bytes) -> bytes | None:
    """Returns the JSON of a volume's newest header, preferring one whose checksum is right."""
    found = []
    for offset in [0] + [16 << 10 << power for power in range(9)]:
        header = data[offset : offset + 4096]
        if header[:8] == (b"SKUL" if offset else b"LUKS") + b"\xba\xbe\0\2":
            size, sequence = int.from_bytes(header[8:16], "big"), int.from_bytes(header[16:24], "big")
            area = data[offset + 4096 : offset + min(size, MAX_METADATA)]
            is_intact = sha256(header[:448] + bytes(64) + header[512:] + area) == header[448:480]
            found.append((is_intact, sequence, area.partition(b"\0")[0]))
    return max(found)[2] if found else None


def read_token(stream: BinaryIO) -> Token:
    """Reads a device, a header, or the output of `cryptsetup luksDump --dump-json-metadata`."""
    data = stream.read(2 * MAX_METADATA)
    data = _newest_metadata(data) or data
    try:
        tokens = [token for token in json.loads(data)["tokens"].values() if token["type"] == "keymesh"]
        found = {
            Token(
                printable(token["key"]),
                printable(token["key_version"]),
                bytes.fromhex(token["root_public"]) if token.get("root_public") else None,
            )
            for token in [token for token in tokens if token["keyslots"]] or tokens
        }
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError):
        raise RescueError("this is no readable LUKS2 header; if it was destroyed, use --header with the key") from None
    if not found:
        raise RescueError("the volume has no token of keymesh; name its key with --key")
    if len(found) > 1:
        choices = " or ".join(sorted(f"--key {token.key}@{token.version}" for token in found))
        raise RescueError(f"the volume has several tokens, as after an interrupted rotation; use {choices}")
    return found.pop()


@dataclass(frozen=True)
class HeaderCopy:
    key: bytes
    volume: bytes
    time: int
    sealed: bytes

    @property
    def name(self) -> str:
        return self.volume[:8].hex()

    @property
    def version(self) -> str:
        return f"ver_{self.sealed[40:56].hex()}"

    def open(self, value: bytes) -> tuple[bytes, str]:
        """Returns the volume key, and advice on how to use it."""
        content_key = hkdf(b"", value, b"keymesh header copy content v1" + self.key, 32)
        content = stored(content_key, self.sealed[:56], self.sealed[56:])
        require(content, "the header's copy is empty")
        volume_key, facts = content[1 : 1 + content[0]], content[1 + content[0] :]
        signer = Ed25519PrivateKey.from_private_bytes(
            hkdf(b"", volume_key, b"keymesh header copy signer v1" + self.key, 32)
        )
        require(signer.public_key().public_bytes_raw() == self.volume, "the header's copy is of another volume")
        return volume_key, _advice(len(volume_key), facts)


def _advice(key_length: int, encoded: bytes) -> str:
    try:
        facts = json.loads(encoded)
        layout = facts["layout"]
        options = ["--key-size", 8 * key_length, "--cipher", layout["cipher"], "--sector-size", layout["sector_size"]]
        options += ["--offset", layout["data_offset"] // 512, "--uuid", layout["uuid"]]
        device = printable(f"{facts.get('path')} with {facts.get('size')} bytes")
    except (ValueError, LookupError, TypeError, ArithmeticError, RecursionError):
        raise InvalidError("the header's copy has an unknown layout") from None
    return (
        f"This is the volume key of a device that was {device}. Create a separate header for it:\n"
        "  cryptsetup luksFormat --type luks2 --header new.header --volume-key-file KEY_FILE "
        f"{shlex.join(printable(str(option)) for option in options)} DEVICE\n"
        "  cryptsetup open --readonly --header new.header DEVICE data"
    )


def _change(statement: Statement) -> tuple[int, bytes, bytes, bytes]:
    change = statement.content.array(0)
    verify_signature(change.id(1), b"keymesh header copy v1", cbor(*change.items), statement.content.data(1))
    return change.number(3), change.optional_id(4) or b"", change.id(0), change.id(1)


def header_copies(tenant: Tenant) -> list[HeaderCopy]:
    changes = sorted(tenant.document.parse(Kind.COPY_HEADER, _change))
    latest = {(key, volume): (time, digest) for time, digest, key, volume in changes}
    return [
        HeaderCopy(key, volume, time, sealed)
        for (key, volume), (time, digest) in latest.items()
        if (sealed := tenant.document.ciphertexts.get(digest, b"")).startswith(b"kmhdrv1\n" + volume)
        and len(sealed) <= MAX_COPY
    ]


def find_copy(tenant: Tenant, key: Key, name: str | None) -> HeaderCopy:
    copies = [copy for copy in header_copies(tenant) if copy.key == key.id and name in (None, copy.name)]
    if not copies:
        raise RescueError("the backup has no such copy of a header; see `keymesh-rescue list`, or use another backup")
    if len(copies) > 1:
        choices = " or ".join(f"@{copy.name}" for copy in copies)
        raise RescueError(f"this key has copies of several volumes; add {choices} to its name")
    return copies[0]
