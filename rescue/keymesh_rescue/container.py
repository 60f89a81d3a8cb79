"""The encrypted file of a backup. Requests and answers have the same layout, with their own kind."""

import os
from collections.abc import Iterable, Iterator, Sequence
from itertools import count
from typing import BinaryIO, Literal

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from .ciphers import hpke_open, hpke_seal, sha256, stored
from .encoding import Fields, InvalidError, RescueError, cbor, printable, require, u8, u64
from .holder import HolderKey, Recipient

Kind = Literal["backup", "rescue request", "rescue answer"]

MAX_HEADER = 128 << 10
MAX_RECIPIENTS = 64
MAX_PART = 2 << 20
MAX_CONTENT = 2 << 30


class WrongKeyError(RescueError):
    """A file that is not encrypted to this key."""


def _read(stream: BinaryIO, length: int) -> bytes:
    data = stream.read(length)
    require(len(data) == length, "the file ends too early")
    return data


def _read_sized(stream: BinaryIO, limit: int) -> bytes:
    length = int.from_bytes(_read(stream, 4))
    require(length <= limit, f"a part claims {length} bytes, but the limit is {limit}")
    return _read(stream, length)


def _file_key(kind: Kind, header: Fields, key: HolderKey) -> bytes:
    suite, recipients = header.number(0), header.array(1).arrays()
    require(suite in (1, 2), f"the file has the unknown suite {suite}")
    require(len(recipients) <= MAX_RECIPIENTS, "the file has too many recipients")
    for recipient in recipients:
        if recipient.id(1) == key.public:
            private = key.sealing if suite == 1 else key.hybrid
            return hpke_open(suite, private, f"keymesh {kind} key v1".encode(), recipient.data(2))
    names = ", ".join(printable(recipient.text(0)) for recipient in recipients)
    raise WrongKeyError(f"this key does not open the {kind}; use the key of one of these: {names}")


def unseal(kind: Kind, stream: BinaryIO, key: HolderKey) -> Iterator[bytes]:
    """Yields the plaintext of each part. The file is only complete if this ends without an error."""
    magic = f"keymesh {kind}\n".encode()
    start = stream.read(len(magic))
    if start.endswith(b"\r") or start.startswith((b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff")):
        raise InvalidError("a program has saved the file as text, which changed its bytes")
    require(start == magic, f"the file is not a {kind} of keymesh")
    header = _read_sized(stream, MAX_HEADER)
    file_key, header_hash, size = _file_key(kind, Fields.decode(header), key), sha256(header), 0
    for number in count():
        last = _read(stream, 1)
        require(last in (b"\0", b"\1"), f"part {number} is damaged")
        sealed = _read_sized(stream, MAX_PART)
        size += len(sealed)
        if size > MAX_CONTENT:
            raise RescueError(f"the {kind} has more than 2 GiB; use a backup with fewer tenants")
        yield stored(file_key, header_hash + u64(number) + last, sealed)
        if last == b"\1":
            break
    require(not stream.read(1), "the file continues after its last part")


def seal(kind: Kind, recipients: Sequence[Recipient], parts: Iterable[bytes]) -> bytes:
    if len(recipients) > MAX_RECIPIENTS:
        raise RescueError(f"a {kind} has at most {MAX_RECIPIENTS} recipients; request the keys of each root separately")
    suite = 2 if all(recipient.hybrid for recipient in recipients) else 1
    file_key, entries = os.urandom(32), []
    for recipient in recipients:
        public = recipient.hybrid if suite == 2 and recipient.hybrid else recipient.sealing
        sealed = hpke_seal(suite, public, f"keymesh {kind} key v1".encode(), file_key)
        entries.append([recipient.name, recipient.sealing, sealed])
    header = cbor(suite, entries)
    pieces = [f"keymesh {kind}\n".encode(), len(header).to_bytes(4), header]
    plaintexts = list(parts)
    for number, plaintext in enumerate(plaintexts):
        last, nonce = u8(number == len(plaintexts) - 1), os.urandom(12)
        sealed = b"\1" + nonce + AESGCM(file_key).encrypt(nonce, plaintext, sha256(header) + u64(number) + last)
        pieces += [last, len(sealed).to_bytes(4), sealed]
    return b"".join(pieces)
