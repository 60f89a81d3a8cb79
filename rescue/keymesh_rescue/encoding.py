"""Errors, CBOR and frames."""

import io
from collections import defaultdict
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import NoReturn

import cbor2


class RescueError(Exception):
    """An error for the user: what is wrong, and what to do."""


class InvalidError(RescueError):
    """Data that is malformed, or fails a cryptographic check."""


def require(condition: object, problem: str) -> None:
    if not condition:
        raise InvalidError(problem)


def cbor(*items: object) -> bytes:
    """Encodes the array of these items."""
    return cbor2.dumps(items)


def _refuse_tag(*_: object) -> NoReturn:
    raise InvalidError("unexpected CBOR tag")


class Fields:
    """A CBOR array. Its methods check the type of a field, and ignore further fields."""

    def __init__(self, items: object) -> None:
        if not isinstance(items, list):
            raise InvalidError("expected a CBOR array")
        self.items: list[object] = items

    @classmethod
    def decode(cls, data: bytes) -> "Fields":
        stream = io.BytesIO(data)
        no_tags = defaultdict[int, cbor2.SemanticDecoderCallback](lambda: _refuse_tag)
        decoder = cbor2.CBORDecoder(stream, semantic_decoders=no_tags, max_depth=32, allow_indefinite=False)
        try:
            items = decoder.decode()
        except cbor2.CBORError as error:
            raise InvalidError("invalid CBOR") from error
        require(stream.tell() == len(data), "unexpected bytes after a CBOR value")
        return cls(items)

    def __len__(self) -> int:
        return len(self.items)

    def get(self, index: int) -> object:
        return self.items[index] if index < len(self.items) else None

    def has(self, index: int) -> bool:
        return self.get(index) is not None

    def number(self, index: int) -> int:
        value = self.get(index)
        if type(value) is not int or value < 0:
            raise InvalidError(f"field {index} is not an unsigned integer")
        return value

    def text(self, index: int) -> str:
        value = self.get(index)
        if not isinstance(value, str):
            raise InvalidError(f"field {index} is not text")
        return value

    def data(self, index: int, length: int | None = None) -> bytes:
        value = self.get(index)
        if not isinstance(value, bytes) or length not in (None, len(value)):
            raise InvalidError(f"field {index} is not a byte string of the right length")
        return value

    def id(self, index: int) -> bytes:
        return self.data(index, 32)

    def optional_id(self, index: int) -> bytes | None:
        return self.id(index) if self.has(index) else None

    def array(self, index: int) -> "Fields":
        return Fields(self.get(index))

    def arrays(self) -> list["Fields"]:
        return [Fields(item) for item in self.items]

    def strings(self, length: int | None = None) -> list[bytes]:
        return [self.data(index, length) for index in range(len(self))]

    def choice(self) -> tuple[int, "Fields"]:
        return self.number(0), self.array(1)


def u8(number: int) -> bytes:
    return number.to_bytes(1)


def u64(number: int) -> bytes:
    return number.to_bytes(8)


def frame(*parts: bytes) -> bytes:
    return b"".join(u64(len(part)) + part for part in parts)


def counted(parts: Sequence[bytes]) -> list[bytes]:
    """Returns `list(…)` of the specification."""
    return [u64(len(parts)), *parts]


def split(data: bytes, size: int) -> list[bytes]:
    require(len(data) % size == 0, f"the length is not a multiple of {size}")
    return [data[start : start + size] for start in range(0, len(data), size)]


def printable(text: str) -> str:
    """Shortens and escapes untrusted text, so that it cannot control a terminal or imitate other lines."""
    return ascii(text[:200])[1:-1]


def date(milliseconds: int) -> str:
    try:
        return datetime.fromtimestamp(milliseconds // 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    except (OverflowError, OSError, ValueError):
        return "an invalid time"
