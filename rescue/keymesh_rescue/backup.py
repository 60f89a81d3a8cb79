"""The documents in a backup, and their signed statements."""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from enum import IntEnum
from typing import BinaryIO, TypeVar

from . import container
from .ciphers import COSE_HEADER, sha256, verify_signature
from .encoding import Fields, InvalidError, RescueError, date, frame, printable, require
from .holder import HolderKey

DOMAIN = b"keymesh statement v1"
LEVEL = 7
MAX_STATEMENT = 65_632
MAX_CIPHERTEXT = 66 << 10

T = TypeVar("T")


class Kind(IntEnum):
    TENANT_GENESIS = 16
    PROPOSE_ROOT = 19
    ATTEST_ROOT = 20
    CREATE_NAMESPACE = 21
    CREATE_KEYRING = 24
    CREATE_KEY = 28
    ADD_VERSION = 29
    SET_KEY_STATE = 30
    RENAME = 37
    EPOCH = 40
    OPEN_GENERATION = 50
    LIFT = 54
    NAME_HOLDERS = 70
    DEAL_TO_HOLDERS = 71
    PASS_DRILL = 72
    COPY_GENERATION = 82
    SET_ATTRIBUTES = 86
    COPY_HEADER = 89
    SET_SECRETS = 92
    VOTE_KEY = 96
    SET_NAME = 97


@dataclass(frozen=True, eq=False)
class Statement:
    id: bytes
    author: bytes
    time: int
    kind: Kind
    content: Fields
    signed: bytes

    def __str__(self) -> str:
        return f"stm_{self.id.hex()} by who_{self.author.hex()} at {date(self.time)}"


class Document:
    """The statements that a rescue needs, with valid signatures. Their authors may have lacked the right."""

    def __init__(self, document_id: bytes) -> None:
        self.id = document_id
        self.statements: dict[bytes, Statement] = {}
        self.ciphertexts: dict[bytes, bytes] = {}
        self.parents: dict[bytes, list[bytes]] = {}
        self.is_outdated = False
        self.too_new = 0
        self._by_kind: defaultdict[Kind, list[Statement]] = defaultdict(list)

    def add_statement(self, signed: bytes, without: Collection[bytes] = ()) -> None:
        require(len(signed) <= MAX_STATEMENT, "a statement is too long")
        envelope = Fields.decode(signed)
        require(envelope.data(0) == COSE_HEADER, "a statement has an unknown signature algorithm")
        payload = Fields.decode(envelope.data(2))
        statement_id = sha256(frame(DOMAIN) + envelope.data(2))
        require((payload.optional_id(3) or statement_id) == self.id, "a statement belongs to another document")
        self.parents[statement_id] = payload.array(4).strings(32)
        if payload.number(0) != 1 or payload.number(1) > LEVEL:
            self.too_new += 1
            return
        try:
            number, body = Fields.decode(payload.data(6)).choice()
            kind, content = Kind(number), body.array(0)
        except (InvalidError, ValueError):
            return
        verify_signature(payload.id(2), DOMAIN, envelope.data(2), envelope.data(3))
        if statement_id not in without and statement_id not in self.statements:
            statement = Statement(statement_id, payload.id(2), payload.number(5), kind, content, signed)
            self.statements[statement_id] = statement
            self._by_kind[kind].append(statement)

    def add_ciphertext(self, ciphertext: bytes) -> None:
        require(len(ciphertext) <= MAX_CIPHERTEXT, "a ciphertext is too long")
        self.ciphertexts[sha256(ciphertext)] = ciphertext

    def of_kind(self, *kinds: Kind) -> list[Statement]:
        return [statement for kind in kinds for statement in self._by_kind[kind]]

    def parse(self, kind: Kind, parser: Callable[[Statement], T]) -> Iterator[T]:
        """Parses the statements of a kind, and skips invalid ones, because a dishonest node may have signed them."""
        for statement in self._by_kind[kind]:
            with suppress(InvalidError):
                yield parser(statement)

    def statement(self, statement_id: bytes, kind: Kind) -> Statement:
        statement = self.statements.get(statement_id)
        if statement is None or statement.kind != kind:
            raise InvalidError(f"the statement stm_{statement_id.hex()} is missing")
        return statement

    def ciphertext(self, digest: bytes) -> bytes:
        require(digest in self.ciphertexts, f"the ciphertext blob_{digest.hex()} is missing")
        return self.ciphertexts[digest]

    def ancestors(self, statement_ids: Iterable[bytes]) -> set[bytes]:
        found: set[bytes] = set()
        pending = list(statement_ids)
        while pending:
            new = set(self.parents.get(pending.pop(), ())) - found
            found |= new
            pending += new
        return found

    @property
    def mesh(self) -> bytes:
        return self.statement(self.id, Kind.TENANT_GENESIS).content.id(0)

    def __str__(self) -> str:
        return f"{printable(self.statement(self.id, Kind.TENANT_GENESIS).content.text(1))} (ten_{self.id.hex()})"


@dataclass(frozen=True)
class Backup:
    mesh: bytes
    time: int
    tenants: list[Document]


def read_records(records: Iterator[Fields], without: Collection[bytes] = ()) -> Backup:
    kind, start = next(records, Fields([])).choice()
    require(kind == 0, "the first record is missing")
    documents: list[Document] = []
    for record in records:
        kind, fields = record.choice()
        if kind == 1:
            documents.append(Document(fields.id(0)))
            documents[-1].is_outdated = fields.get(4) is True
        elif kind == 2 and documents:
            documents[-1].add_statement(fields.data(0), without)
        elif kind == 3 and documents:
            documents[-1].add_ciphertext(fields.data(0))
        else:
            raise RescueError(f"the backup has an unexpected record of kind {kind}; use a newer keymesh-rescue")
    tenants = [document for document in documents if document.id != start.id(0)]
    for tenant in tenants:
        require(tenant.mesh == start.id(0), "a tenant belongs to another mesh")
    return Backup(start.id(0), start.number(1), tenants)


def read_backup(stream: BinaryIO, key: HolderKey, without: Collection[bytes] = ()) -> Backup:
    parts = container.unseal("backup", stream, key)
    return read_records((record for part in parts for record in Fields.decode(part).arrays()), without)
