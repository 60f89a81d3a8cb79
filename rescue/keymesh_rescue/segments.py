"""The segments of a continuous backup, in a directory."""

import io
import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from . import container
from .backup import DOMAIN, Backup, Document
from .ciphers import COSE_HEADER, sha256, verify_signature
from .encoding import Fields, InvalidError, RescueError, frame, printable, require
from .holder import HolderKey

MAGIC = b"keymesh segment\n"
LABEL_DOMAIN = b"keymesh backup segment v1"
NAME = re.compile(r"[0-9]{8,}-[0-9a-f]{16}")
MAX_SEGMENT = 3 << 20


@dataclass(frozen=True)
class Segment:
    mesh: bytes
    time: int
    statements: list[bytes]
    ciphertexts: list[bytes]


def _open(data: bytes, key: HolderKey) -> Segment:
    require(data.startswith(MAGIC), "it is not a segment")
    start = len(MAGIC) + 4
    end = start + int.from_bytes(data[len(MAGIC) : start])
    envelope = Fields.decode(data[start:end])
    require(envelope.data(0) == COSE_HEADER, "its label has an unknown signature algorithm")
    label = Fields.decode(envelope.data(2))
    verify_signature(label.array(0).id(3), LABEL_DOMAIN, envelope.data(2), envelope.data(3))
    require(label.id(2) == sha256(data[end:]), "its content is not what its node signed")
    parts = container.unseal("backup", io.BytesIO(data[end:]), key)
    entries = [entry.choice() for part in parts for entry in Fields.decode(part).arrays()]
    return Segment(
        mesh=label.array(0).id(2),
        time=label.number(4) if label.has(4) else label.array(0).number(0),
        statements=[fields.data(0) for kind, fields in entries if kind == 0],
        ciphertexts=[fields.data(0) for kind, fields in entries if kind == 1],
    )


def _segments(directory: Path, key: HolderKey, warn: Callable[[str], None]) -> Iterator[Segment]:
    """Yields the segments with statements and ciphertexts that the key opens."""
    wrong_key, is_opened = None, False
    for path in sorted(directory.rglob("*")):
        if NAME.fullmatch(path.name) and path.parent.parent.name != "audit" and path.is_file():
            try:
                with path.open("rb") as stream:
                    opened = _open(stream.read(MAX_SEGMENT), key)
            except container.WrongKeyError as error:
                wrong_key = error
            except (InvalidError, OSError) as error:
                warn(f"skipping {printable(str(path))}: {error}")
            else:
                is_opened = True
                yield opened
    if not is_opened:
        raise wrong_key or RescueError("the directory has no intact segments; name a copy of the whole bucket")
    if wrong_key:
        warn(f"skipping some segments: {wrong_key}")


def _parents_first(statements: dict[bytes, tuple[bytes, list[bytes]]]) -> Iterator[bytes]:
    """Yields the signed statements whose ancestors are all there."""
    lacking = {statement_id: set(parents) for statement_id, (_, parents) in statements.items()}
    children: defaultdict[bytes, list[bytes]] = defaultdict(list)
    for statement_id, parents in sorted(lacking.items()):
        for parent in parents:
            children[parent].append(statement_id)
    ready = [statement_id for statement_id, parents in lacking.items() if not parents]
    while ready:
        statement_id = ready.pop()
        yield statements[statement_id][0]
        for child in children[statement_id]:
            lacking[child].remove(statement_id)
            if not lacking[child]:
                ready.append(child)


def _add_orphans(
    document: Document, statements: dict[bytes, tuple[bytes, list[bytes]]], without: Collection[bytes]
) -> None:
    """Adds the statements whose ancestors are missing. A node cannot see that a bucket has lost an object."""
    for statement_id in sorted(statements.keys() - document.parents.keys()):
        with suppress(InvalidError):
            document.add_statement(statements[statement_id][0], without)


def read_directory(directory: Path, key: HolderKey, without: Collection[bytes], warn: Callable[[str], None]) -> Backup:
    """Merges all segments below a directory. Damaged ones and invalid statements are skipped."""
    signed: set[bytes] = set()
    ciphertexts: dict[bytes, bytes] = {}
    meshes: set[bytes] = set()
    time = size = 0
    for segment in _segments(directory, key, warn):
        meshes.add(segment.mesh)
        time = max(time, segment.time)
        hashed = {sha256(ciphertext): ciphertext for ciphertext in segment.ciphertexts}
        size += sum(map(len, set(segment.statements) - signed))
        size += sum(len(ciphertext) for digest, ciphertext in hashed.items() if digest not in ciphertexts)
        signed.update(segment.statements)
        ciphertexts.update(hashed)
        if size > container.MAX_CONTENT:
            raise RescueError("the segments have more than 2 GiB; name the directory of one run")
    if len(meshes) > 1:
        raise RescueError("the segments belong to several meshes; name the directory of one")

    by_document: defaultdict[bytes, dict[bytes, tuple[bytes, list[bytes]]]] = defaultdict(dict)
    for statement in signed:
        with suppress(InvalidError):
            envelope = Fields.decode(statement)
            payload, statement_id = Fields.decode(envelope.data(2)), sha256(frame(DOMAIN) + envelope.data(2))
            # A copy with a false signature must not displace the real one.
            verify_signature(payload.id(2), DOMAIN, envelope.data(2), envelope.data(3))
            by_document[payload.optional_id(3) or statement_id][statement_id] = statement, payload.array(4).strings(32)
    mesh, tenants = meshes.pop(), []
    for document_id, statements in sorted(by_document.items()):
        document = Document(document_id)
        document.ciphertexts = ciphertexts
        for statement in _parents_first(statements):
            with suppress(InvalidError):
                document.add_statement(statement, without)
        if len(document.parents) < len(statements):
            _add_orphans(document, statements, without)
            warn("some segments are missing, so keys may be missing or seem active; test each key on its volume")
        # The mesh's own document is no tenant.
        with suppress(InvalidError):
            if document.mesh == mesh:
                tenants.append(document)
    return Backup(mesh, time, tenants)
