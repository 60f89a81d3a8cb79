"""A request to the holders.

A request contains an excerpt of the backup, so holders need neither the backup nor its key. It has no labels and no
descriptions: each holder derives both from the signed statements, with the same code as the requester.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain

from .backup import Document, Kind, Statement
from .capsule import Capsule
from .ciphers import XWING_PUBLIC, sha256
from .encoding import Fields, InvalidError, RescueError, cbor, frame, require
from .holder import Recipient
from .keys import Key, Source, Tenant, Version
from .masks import Edition, Envelope
from .sharing import Sharing, sharings

MAX_TARGETS = 1000
MAX_SIZE = 32 << 20
PART = 1 << 20


@dataclass(frozen=True)
class Wanted:
    """A version that the user needs."""

    tenant: Tenant
    key: Key
    version: Version
    root_hash: bytes | None = None


@dataclass(frozen=True)
class Target:
    """A version, and the verified capsule that holders are asked to open for it."""

    key: Key
    version: Version
    source: Source
    sharing: Sharing
    capsule: Capsule
    mask: tuple[Envelope, Edition] | None

    @classmethod
    def verify(cls, tenant: Tenant, key: Key, version: Version, source: Source, sharing: Sharing) -> "Target":
        document, prefix, mask = tenant.document, b"", None
        require(sharing.holders.root == source.root, "the holders are those of another root")
        if source.envelope:
            envelope = Envelope.parse(document.ciphertext(source.envelope))
            prefix = b"keymesh envelope v1" + source.envelope
            mask = envelope, Edition.find(document, sharing.holders, envelope)
        for purpose in source.purposes:
            fields = cbor(1, document.mesh, document.id, source.root, key.keyring.id, purpose)
            label = prefix + b"keymesh capsule label v1" + fields
            with suppress(InvalidError):
                capsule = Capsule.verify(document.ciphertext(source.capsule), label, sharing.group_keys)
                return cls(key, version, source, sharing, capsule, mask)
        raise InvalidError("the capsule does not belong to this key and root")

    def statements(self, tenant: Tenant) -> Iterator[Statement]:
        document = tenant.document
        for part, _, creation in tenant.lineage(self.key):
            yield from [creation, *tenant.renames[part]]
        yield from [self.version.statement, self.source.statement, *tenant.withdrawals(self.key)]
        if self.key.keyring.is_leased and self.version.opened:
            yield document.statement(self.version.opened, Kind.OPEN_GENERATION)
        yield from [document.statement(self.source.root, Kind.PROPOSE_ROOT), *self.sharing.statements]
        yield from self.mask[1].statements if self.mask else []


class Roots:
    """The sharings of a tenant's roots, each computed once."""

    def __init__(self, document: Document) -> None:
        self._document = document
        self._known: dict[tuple[bytes, frozenset[bytes] | None], list[Sharing]] = {}

    def sharings(self, root: bytes, only: frozenset[bytes] | None = None) -> list[Sharing]:
        if (root, only) not in self._known:
            self._known[root, only] = sharings(self._document, root, only)
        return self._known[root, only]


def choose(wanted: Wanted, roots: Roots) -> Target:
    """Returns the first capsule and holders that can open a version."""
    problems = []
    for source in wanted.tenant.sources(wanted.key, wanted.version):
        try:
            candidates = roots.sharings(source.root)
        except InvalidError as error:
            candidates = []
            problems.append(f"root_{source.root.hex()}: {error}")
        for sharing in candidates:
            try:
                require(wanted.root_hash in (None, sharing.public_hash), "it is not the root in the volume's token")
                return Target.verify(wanted.tenant, wanted.key, wanted.version, source, sharing)
            except InvalidError as error:
                problems.append(f"root_{source.root.hex()}: {error}")
    raise InvalidError("; ".join(dict.fromkeys(problems)) or "the backup lacks the capsule of its generation")


def create(wanted: Sequence[Wanted], requester: Recipient) -> list[bytes]:
    """Returns the parts of a request."""
    tenant = wanted[0].tenant
    if any(each.tenant is not tenant for each in wanted):
        raise RescueError("these keys belong to several tenants; create a request for each tenant")
    if len(wanted) > MAX_TARGETS:
        raise RescueError(f"a request has at most {MAX_TARGETS} versions; create several requests")
    document, roots = tenant.document, Roots(tenant.document)
    entries: dict[bytes, None] = {}
    needed, hashes = {document.id}, set[bytes | None]()
    for each in wanted:
        try:
            target = choose(each, roots)
        except InvalidError as error:
            name = f"{tenant.path(each.key)}@{each.version}"
            raise RescueError(f"cannot open {name}: {error}; try another backup, or restore the mesh") from None
        needed.update(statement.id for statement in target.statements(tenant))
        hashes.update([each.version.ciphertext, target.source.capsule, target.source.envelope])
        chosen = [statement.id for statement in target.sharing.statements]
        entries[cbor(each.key.id, each.key.keyring.id, each.version.id, target.source.statement.id, chosen)] = None
    statements = [statement.signed for statement in document.statements.values() if statement.id in needed]
    ciphertexts = [document.ciphertext(digest) for digest in sorted(filter(None, hashes))]
    body = cbor(1, requester.sealing, requester.hybrid, document.id, list(entries), statements, ciphertexts)
    if len(body) > MAX_SIZE:
        raise RescueError("the request would have more than 32 MiB; create several requests")
    return [body[start : start + PART] for start in range(0, len(body), PART)]


@dataclass(frozen=True)
class Request:
    digest: bytes
    requester: Recipient
    tenant: Tenant
    targets: list[Target]

    @classmethod
    def parse(cls, body: bytes) -> "Request":
        fields = Fields.decode(body)
        require(fields.number(0) == 1, "the request is from a newer keymesh-rescue")
        document = Document(fields.id(3))
        for signed in fields.array(5).strings():
            document.add_statement(signed)
        for ciphertext in fields.array(6).strings():
            document.add_ciphertext(ciphertext)
        tenant, roots, entries = Tenant(document), Roots(document), fields.array(4).strings()
        require(1 <= len(entries) <= MAX_TARGETS, "the request has no keys, or too many")
        targets = [_target(tenant, roots, Fields.decode(entry)) for entry in entries]
        requester = Recipient("the requester", fields.id(1), fields.data(2, XWING_PUBLIC))
        return cls(sha256(frame(b"keymesh rescue request v1", body)), requester, tenant, targets)

    @property
    def code(self) -> str:
        """128 bits that cover the whole request, including the key to which answers are encrypted."""
        return self.digest[:16].hex("-", 2)

    @property
    def recipients(self) -> list[Recipient]:
        holders = chain.from_iterable(target.sharing.holders.holders for target in self.targets)
        return list({each.sealing: each for each in [self.requester, *(h.recipient for h in holders)]}.values())


def _target(tenant: Tenant, roots: Roots, entry: Fields) -> Target:
    key = tenant.keys.get((entry.id(0), entry.id(1)))
    versions = [version for version in key.versions if version.id == entry.data(2)] if key else []
    if key is None or len(versions) != 1:
        raise InvalidError("the request lacks the statements of a key or version")
    for source in tenant.sources(key, versions[0]):
        if source.statement.id == entry.id(3):
            sharing = roots.sharings(source.root, frozenset(entry.array(4).strings(32)))[0]
            return Target.verify(tenant, key, versions[0], source, sharing)
    raise InvalidError("the request lacks a capsule")


def describe(tenant: Tenant, targets: Sequence[Target]) -> Iterator[str]:
    """Yields lines that say what the answers for these targets give away."""
    yield f"Tenant {tenant.document}"
    for number, target in enumerate(targets, 1):
        key, generation = target.key, target.source.generation
        yield f"\n{number}. The key that was created as {tenant.first_path(key)}"
        if renames := [rename.content.text(1) for part, _, _ in tenant.lineage(key) for rename in tenant.renames[part]]:
            yield f"   later names in its path, which anyone could have added: {', '.join(renames)}"
        yield f"   key      key_{key.id.hex()}"
        yield f"   version  {target.version}, by who_{target.version.statement.author.hex()}"
        yield f"   keyring  ring_{key.keyring.id.hex()}"
        yield f"   root     root_{target.source.root.hex()}, with the public hash {target.sharing.public_hash.hex()}"
        yield f"   holders  {target.sharing.holders}"
        if generation:
            yield (
                f"   GIVES AWAY THE WHOLE GENERATION {generation.number} of this leased keyring: all versions of "
                "all its keys that are sealed to this generation, including later ones."
            )
        elif key.name == ".index" or ".index" in renames:
            yield (
                "   Gives away the names and attributes of ALL objects in this keyring, but not their values. "
                "The attributes include ALL TRANSIT KEYS THAT WERE IMPORTED FROM VAULT."
            )
        else:
            yield "   Gives away this version of this key."
        if target.mask:
            yield (
                f"   Also gives away ALL SET SECRETS of the edition {target.mask[1].id[:8].hex()}. Other keys with "
                "its masks still need the root, but lose their protection against quantum computers."
            )
        if states := tenant.states(key):
            yield f"   WARNING: a statement marks this key as {' and '.join(states)}."
