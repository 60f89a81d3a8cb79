"""The secrets that gateways store for clients of Vault's key-value engine and of KMIP."""

import re
import uuid
from collections.abc import Callable
from dataclasses import dataclass

from .backup import Kind
from .ciphers import gcm, hkdf, mac, sha256
from .encoding import Fields, RescueError, frame, printable, require
from .keys import NAME, Key, Tenant, Version, find_version, only_key
from .request import Wanted

HOUR = 3_600_000


def key_name(name: str) -> str:
    """Returns the name of the key in which a gateway stores the object with this name."""
    is_reserved = name.startswith("-") or name in (".", "..", ".index") or re.search(r"\.[0-9a-f]{16}$", name)
    if NAME.fullmatch(name) and not is_reserved:
        return name
    readable = re.sub(r"[^A-Za-z0-9._-]", "-", name[:40]).lower().lstrip(".-") or "object"
    return f"{readable}.{sha256(name.encode(errors='replace'))[:8].hex()}"


def kmip_identifier(key: Key) -> str:
    return str(uuid.UUID(bytes=key.id[:16], version=4))


@dataclass(frozen=True)
class Record:
    name: str
    time: int
    is_hidden: bool
    attributes: bytes

    @classmethod
    def open(cls, sealed: bytes, key: bytes, index_value: bytes) -> "Record":
        keys, nonce = hkdf(b"", index_value, frame(b"keymesh attributes v1", key), 64), sealed[17:29]
        record = gcm(keys[:32], nonce, key, sealed[29:])
        require(mac(keys[32:], frame(record))[:12] == nonce, "a record has a false nonce")
        fields = Fields.decode(record)
        return cls(fields.text(0), fields.number(1), fields.get(3) is True, fields.data(4))


def client_versions(key: Key) -> list[tuple[Version, bool]]:
    """Returns the versions that no gateway withdrew, and for each whether it is foreign."""
    ids = {version.id for version in key.versions}
    markers = {version: sha256(b"keymesh withdrawn version v1" + version)[:16] for version in ids}
    withdrawn = {each for pair in markers.items() if pair[1] in ids for each in pair}
    versions = [version for version in key.versions if version.id not in withdrawn]
    return [(version, versions[0].has_origin and not version.has_origin) for version in versions]


def kv_numbers(history: Fields, versions: list[tuple[Version, bool]]) -> dict[int, tuple[Version, bool]]:
    """Returns the versions of a secret of KV version 2 by their numbers, and for each whether it is deleted."""
    entries = history.array(1).arrays()
    positions = {version.id: position for position, (version, _) in enumerate(versions)}
    numbers, last_number, last_position = {}, 0, -1
    for number, entry in enumerate(entries, history.number(0) - len(entries) + 1):
        reference, fields = entry.array(0).choice()
        position = 0 if reference == 2 else positions.get(fields.data(0), len(versions)) + reference
        if position < len(versions):
            numbers[number] = versions[position][0], entry.has(1) or entry.get(2) is True
            last_number, last_position = number, position
    later = [version for version, is_foreign in versions[last_position + 1 :] if not is_foreign]
    numbers.update({number: (version, False) for number, version in enumerate(later, last_number + 1)})
    numbers.pop(0, None)
    return numbers


class Secret:
    def __init__(self, tenants: list[Tenant], name: str) -> None:
        """Finds an object by its name, its KMIP Unique Identifier, or the id of its key."""
        stored_as = key_name(name)
        self.tenant, self.key = only_key(
            (
                (tenant, key)
                for tenant in tenants
                for key in tenant.keys.values()
                if key.name == stored_as or name in (kmip_identifier(key), f"key_{key.id.hex()}")
            ),
            f"secret {printable(name)}",
            "" if name.startswith("kv/") else "write a Vault secret as kv/MOUNT/PATH, ",
        )
        self._name = name if self.key.name == stored_as else None
        if self.key.name.startswith("transit-") and name.startswith("transit/"):
            raise RescueError("a transit key decrypts nothing without the root; restore the mesh instead")
        self._versions = client_versions(self.key)
        self._records = self._sealed_records()
        if not self._records or not self._versions:
            raise RescueError(f"the backup has no record of a client for this key; use --key key_{self.key.id.hex()}")

    def _sealed_records(self) -> list[tuple[bytes, Wanted]]:
        tenant, ring = self.tenant, self.key.keyring
        indexes = {
            b"\1" + version.id: Wanted(tenant, key, version)
            for key in tenant.keys.values()
            if key.keyring is ring and key.name == ".index"
            for version in key.versions
        }
        named = tenant.document.parse(Kind.SET_ATTRIBUTES, lambda s: [s.content.id(field) for field in range(3)])
        hashes = [digest for key, keyring, digest in named if (key, keyring) == (self.key.id, ring.id)]
        records = [tenant.document.ciphertexts.get(digest, b"") for digest in hashes]
        return [(record, indexes[record[:17]]) for record in records if record[:17] in indexes]

    def wanted(self, all_versions: bool) -> list[Wanted]:
        versions = [version for version, is_foreign in self._versions if not is_foreign]
        values = [Wanted(self.tenant, self.key, version) for version in (versions if all_versions else versions[-1:])]
        return values + [index for _, index in self._records]

    def choose(self, value: Callable[[Wanted], bytes], time: int, number: int | None, deleted: bool) -> Wanted:
        """Opens the records, and returns the version that clients got at the time of the backup, or for a number."""
        records = [Record.open(sealed, self.key.id, value(index)) for sealed, index in self._records]
        records = [record for record in records if record.time <= time + HOUR]
        require(records, "all records of this secret are dated after the backup")
        record = max(records, key=lambda record: record.time)
        require(self._name in (None, record.name), f"this key has the other secret {printable(record.name)}")
        version, is_deleted = [version for version, is_foreign in self._versions if not is_foreign][-1], False
        is_kmip = record.attributes.startswith(b"kmip")
        if not is_kmip and not record.name.startswith("kv/"):
            raise RescueError(f"{printable(record.name)} is a transit key or a setting; restore the mesh to use it")
        kind, fields = (0, Fields([])) if is_kmip else Fields.decode(record.attributes).choice()
        require(kind in (0, 1), "the secret has unknown attributes")
        if kind == 1:
            numbers = kv_numbers(fields.array(0), self._versions)
            number = max(numbers, default=1) if number is None else number
            if number not in numbers:
                raise RescueError(f"the secret has no version {number}; choose one of {sorted(numbers)}")
            version, is_deleted = numbers[number]
        elif number is not None:
            raise RescueError("only secrets of KV version 2 have numbers; leave out --number")
        if (is_deleted or record.is_hidden) and not deleted:
            raise RescueError("a client has deleted this secret or version; add --deleted to get it nevertheless")
        return Wanted(self.tenant, self.key, find_version(self.key, str(version)))
