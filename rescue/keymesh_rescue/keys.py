"""Keys, their paths and versions, and the way from a version to its capsule."""

import re
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field

from .backup import Document, Kind, Statement
from .ciphers import hash_bytes, hpke_open, sha256, synthetic, x25519_public, xwing, xwing_public
from .encoding import Fields, InvalidError, RescueError, cbor, require

NAME = re.compile(r"[a-z0-9._-]{1,64}")
STATES = {1: "suspended", 2: "deactivated", 3: "compromised", 4: "destroyed"}
MAX_DEPTH = 64


def _name(fields: Fields, index: int) -> str:
    require(NAME.fullmatch(fields.text(index)), "invalid name")
    return fields.text(index)


@dataclass(frozen=True)
class Keyring:
    id: bytes
    first_root: bytes
    is_leased: bool
    statement: Statement


@dataclass(frozen=True)
class Version:
    id: bytes
    generation: int
    ciphertext: bytes
    opened: bytes | None
    has_origin: bool
    envelope: bytes | None
    time: int = field(compare=False)
    statement: Statement = field(compare=False)

    @classmethod
    def parse(cls, fields: Fields, time: int, statement: Statement) -> "Version":
        envelope = fields.array(5).id(0) if fields.has(5) else None
        opened = fields.optional_id(3)
        return cls(fields.data(0, 16), fields.number(1), fields.id(2), opened, fields.has(4), envelope, time, statement)

    def __str__(self) -> str:
        return f"ver_{self.id.hex()}"


@dataclass(eq=False)
class Key:
    id: bytes
    keyring: Keyring
    name: str
    """The name at its creation. Unlike later names, the key's id vouches for it."""
    statement: Statement
    versions: list[Version] = field(default_factory=list)
    """The versions whose ciphertexts are present, with the newest last."""


@dataclass(frozen=True)
class Generation:
    number: int
    public: bytes
    hybrid: bytes | None


@dataclass(frozen=True)
class Source:
    """A capsule that leads to a version: its own, or that of its generation."""

    statement: Statement
    root: bytes
    capsule: bytes
    envelope: bytes | None
    purposes: list[object]
    generation: Generation | None


class Tenant:
    def __init__(self, document: Document) -> None:
        self.document = document
        self._created: dict[bytes, tuple[bytes | None, str, Statement]] = {}
        self.renames: defaultdict[bytes, list[Statement]] = defaultdict(list)
        self._present_names: dict[bytes, list[str]] = {}
        self.keyrings: dict[bytes, Keyring] = {}
        self.keys: dict[tuple[bytes, bytes], Key] = {}
        """By the ids of key and keyring, because conflicting statements can put one key into two keyrings."""
        self._withdrawals: defaultdict[tuple[bytes, bytes], list[Statement]] = defaultdict(list)
        self._lifted: set[bytes] = set()
        for kind, add in [
            (Kind.CREATE_NAMESPACE, self._add_namespace),
            (Kind.CREATE_KEYRING, self._add_keyring),
            (Kind.CREATE_KEY, self._add_key),
            (Kind.VOTE_KEY, self._add_own_key),
            (Kind.VOTE_KEY, self._add_voted_version),
            (Kind.ADD_VERSION, self._add_later_version),
            (Kind.RENAME, self._add_rename),
            (Kind.SET_NAME, self._add_rename),
            (Kind.LIFT, self._add_lift),
            (Kind.SET_KEY_STATE, self._add_state),
        ]:
            for statement in document.of_kind(kind):
                with suppress(InvalidError, KeyError):  # malformed, or about an object that does not exist
                    add(statement, statement.content)
        for key in self.keys.values():
            key.versions = sorted(dict.fromkeys(key.versions), key=lambda version: (version.time, version.id))

    def _add_namespace(self, statement: Statement, content: Fields) -> None:
        self._created[statement.id] = content.optional_id(0), _name(content, 1), statement

    def _add_keyring(self, statement: Statement, content: Fields) -> None:
        ring = sha256(b"keymesh keyring id v1" + self.document.id + statement.author + content.data(0, 16))
        keyring = Keyring(ring, content.id(3), content.array(4).number(0) == 0, statement)
        self._created.setdefault(ring, (content.id(1), _name(content, 2), statement))
        self.keyrings.setdefault(ring, keyring)

    def _add_key(self, statement: Statement, content: Fields) -> None:
        key_id = sha256(b"keymesh key id v1" + self.document.id + statement.author + content.data(0, 16))
        key = Key(key_id, self.keyrings[content.id(1)], _name(content, 2), statement)
        self._add_version(
            self.keys.setdefault((key_id, content.id(1)), key), content.array(3), statement.time, statement
        )

    def _add_own_key(self, statement: Statement, content: Fields) -> None:
        key_id, ring, own = content.id(0), content.id(1), content.array(2)
        require(key_id == sha256(b"keymesh own key id v1" + self.document.id + ring + cbor(*own.items)), "false id")
        instance, number = own.array(0).text(0), own.number(1)
        suffix = ".data" if number == 1 else f".data-{number}"
        name = instance.rpartition(":")[2] + suffix
        if not NAME.fullmatch(name):
            name = sha256(instance.encode())[:16].hex() + suffix
        self.keys.setdefault((key_id, ring), Key(key_id, self.keyrings[ring], name, statement))

    def _add_voted_version(self, statement: Statement, content: Fields) -> None:
        self._add_version(self.keys[content.id(0), content.id(1)], content.array(5), content.number(4), statement)

    def _add_later_version(self, statement: Statement, content: Fields) -> None:
        self._add_version(self.keys[content.id(0), content.id(1)], content.array(2), statement.time, statement)

    def _add_version(self, key: Key, fields: Fields, time: int, statement: Statement) -> None:
        version = Version.parse(fields, time, statement)
        if version.ciphertext in self.document.ciphertexts:
            key.versions.append(version)

    def _add_rename(self, statement: Statement, content: Fields) -> None:
        _name(content, 1)
        self.renames[content.array(0).array(1).id(0)].append(statement)

    def _add_lift(self, _: Statement, content: Fields) -> None:
        self._lifted.update(content.strings(32))

    def _add_state(self, statement: Statement, content: Fields) -> None:
        if content.number(2) in STATES and statement.id not in self._lifted:
            self._withdrawals[content.id(0), content.id(1)].append(statement)

    def withdrawals(self, key: Key) -> list[Statement]:
        return self._withdrawals[key.id, key.keyring.id]

    def states(self, key: Key) -> list[str]:
        return sorted({STATES[statement.content.number(2)] for statement in self.withdrawals(key)})

    def lineage(self, key: Key) -> list[tuple[bytes, str, Statement]]:
        """Returns the id, first name and creation of each part of a key's path."""
        parts = [(key.id, key.name, key.statement)]
        parent: bytes | None = key.keyring.id
        while parent in self._created and len(parts) < MAX_DEPTH:
            above, name, statement = self._created[parent]
            parts.insert(0, (parent, name, statement))
            parent = above
        return parts if parent is None else [(b"", "?", key.statement), *parts]

    def first_path(self, key: Key) -> str:
        return "/".join(name for _, name, _ in self.lineage(key))

    def present_names(self, object_id: bytes, first: str) -> list[str]:
        renames = self.renames[object_id]
        if len(renames) > 1 and object_id not in self._present_names:
            replaced = self.document.ancestors(rename.id for rename in renames)
            self._present_names[object_id] = sorted({s.content.text(1) for s in renames if s.id not in replaced})
        return self._present_names.get(object_id) or [rename.content.text(1) for rename in renames] or [first]

    def path(self, key: Key) -> str:
        return "/".join("|".join(self.present_names(part, name)) for part, name, _ in self.lineage(key))

    def has_path(self, key: Key, path: str, *, earlier: bool) -> bool:
        names, lineage = path.split("/"), self.lineage(key)
        return len(names) == len(lineage) and all(
            name in self.present_names(part, first)
            or (earlier and name in [first, *(rename.content.text(1) for rename in self.renames[part])])
            for name, (part, first, _) in zip(names, lineage, strict=True)
        )

    def sources(self, key: Key, version: Version) -> list[Source]:
        """Returns the capsules that the backup has for this version."""
        ring = key.keyring
        if not ring.is_leased:
            purposes: list[object] = [[number, [key.id, version.id]] for number in (1, 3)]
            root = version.opened or ring.first_root
            return [Source(version.statement, root, version.ciphertext, version.envelope, purposes, None)]
        opening = self.document.statement(version.opened, Kind.OPEN_GENERATION) if version.opened else ring.statement
        original = _generation_source(ring, opening)
        copies = self.document.parse(Kind.COPY_GENERATION, lambda copy: _generation_source(ring, copy))
        candidates = [original, *(copy for copy in copies if copy.purposes == original.purposes)]
        return [source for source in candidates if source.capsule in self.document.ciphertexts]

    def open_leased(self, key: Key, version: Version, generation: Generation, private: bytes) -> bytes:
        document = self.document
        fields = cbor(1, document.mesh, document.id, key.keyring.id, version.generation, key.id, version.id)
        label, sealed = b"keymesh version label v1" + fields, document.ciphertext(version.ciphertext)
        if generation.hybrid is None:
            require(x25519_public(private) == generation.public, "the generation's key is false")
            return hpke_open(1, private, label, sealed)
        require(xwing_public(private) == generation.hybrid, "the generation's key is false")
        envelope = document.ciphertext(version.envelope or b"")
        require(envelope[:33] == b"\2" + generation.public, "the version's envelope is for another generation")
        return synthetic(
            12, xwing(private, envelope[33:]), hash_bytes("version context", label, sha256(envelope)), sealed
        )


def _generation_source(ring: Keyring, statement: Statement) -> Source:
    content = statement.content
    if statement.kind == Kind.CREATE_KEYRING:
        fields, root = content.array(4).array(1).array(0), ring.first_root
    else:
        require(content.id(0) == ring.id, "the generation belongs to another keyring")
        fields, root = content.array(1), content.optional_id(2) or ring.first_root
    hybrid, envelope = (fields.array(3).data(0), fields.array(3).array(1).id(0)) if fields.has(3) else (None, None)
    generation = Generation(fields.number(0), fields.id(1), hybrid)
    return Source(statement, root, fields.id(2), envelope, [[0, [generation.number, generation.public]]], generation)


def only_key(candidates: Iterable[tuple[Tenant, Key]], name: str, advice: str = "") -> tuple[Tenant, Key]:
    """Returns the one key with versions, and never chooses among several. `advice` says how a name is written."""
    found = list(candidates)
    usable = [(tenant, key) for tenant, key in found if key.versions]
    if not found:
        raise RescueError(f"the backup has no {name}; {advice}see `keymesh-rescue list`, or use a newer backup")
    if not usable:
        raise RescueError(f"the backup has no ciphertext of {name}, as after a destruction; use an older backup")
    if len(usable) > 1:
        lines = "".join(f"\n  key_{key.id.hex()} in {tenant.document}, from {key.statement}" for tenant, key in usable)
        raise RescueError(f"{name} is ambiguous; name one key by its id, or exclude the others with --without:{lines}")
    return usable[0]


def find_key(tenants: list[Tenant], name: str) -> tuple[Tenant, Key]:
    keys = [(tenant, key) for tenant in tenants for key in tenant.keys.values()]
    if re.fullmatch("key_[0-9a-f]{64}", name):
        return only_key(((tenant, key) for tenant, key in keys if key.id.hex() == name[4:]), name)
    present = [(tenant, key) for tenant, key in keys if tenant.has_path(key, name, earlier=False)]
    found = present or [(t, key) for t, key in keys if t.has_path(key, name, earlier=True)]
    return only_key(found, f"key {name}", "write its path as NAMESPACE/KEYRING/KEY, " if name.count("/") < 2 else "")


def find_version(key: Key, name: str | None) -> Version:
    """Returns the version with this id, or the newest."""
    name = name or str(key.versions[-1])
    found = [version for version in key.versions if str(version) == name]
    if not found:
        raise RescueError(
            f"the backup has no version {name} of this key; see `keymesh-rescue list`, or use another backup"
        )
    if len(found) > 1:
        lines = "".join(f"\n  {version.statement}" for version in found)
        raise RescueError(f"statements disagree about {name}; exclude the false ones with --without:{lines}")
    return found[0]
