"""Masks, which protect capsules against quantum computers, and the set secrets that remove them."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import combinations

from . import group
from .backup import Document, Kind, Statement
from .capsule import Capsule
from .ciphers import XWING_CIPHERTEXT, hash_bytes, mac, sha256, synthetic, xwing, xwing_public
from .encoding import Fields, InvalidError, cbor, require, split, u8
from .holder import HolderKey
from .sharing import HolderSet

OFFER, HOLD, BACK_UP = 0, 1, 3
MAX_SETS = 56
SHARE = XWING_CIPHERTEXT + 60


@dataclass(frozen=True)
class Envelope:
    edition: bytes
    ciphertexts: list[bytes]

    @classmethod
    def parse(cls, data: bytes) -> "Envelope":
        ciphertexts = split(data[33:], XWING_CIPHERTEXT)
        require(data[:1] == b"\2" and 1 <= len(ciphertexts) <= MAX_SETS, "invalid envelope")
        return cls(data[1:33], ciphertexts)

    def unmask(self, capsule: Capsule, payload: bytes, secrets: Sequence[bytes]) -> bytes:
        require(payload[:1] == u8(len(self.ciphertexts)), "the capsule has another number of sets than its envelope")
        context = hash_bytes("mask context", capsule.label, *capsule.keys)
        values = [mac(xwing(*pair), context) for pair in zip(secrets, self.ciphertexts, strict=True)]
        return synthetic(32, b"".join(values), context, payload[1:])


@dataclass(frozen=True)
class BackUp:
    """The shares of one set secret, each encrypted to its holder."""

    number: int
    context: bytes
    shares: bytes

    @property
    def id(self) -> bytes:
        return sha256(self.context + self.shares)

    def open(self, index: int, key: HolderKey) -> int:
        sealed = split(self.shares, SHARE)[index - 1]
        context = hash_bytes("backup share", self.context, u8(index))
        secret = xwing(key.hybrid, sealed[:XWING_CIPHERTEXT])
        return group.scalar(synthetic(12, secret, context, sealed[XWING_CIPHERTEXT:]))


@dataclass(frozen=True)
class Edition:
    """What a set of holders needs for the set secrets of one edition."""

    id: bytes
    public_keys: set[bytes]
    back_ups: list[BackUp]
    statements: list[Statement]

    @classmethod
    def find(cls, document: Document, holders: HolderSet, envelope: Envelope) -> "Edition":
        def message(statement: Statement, number: int) -> Fields:
            found, fields = statement.content.array(1).choice()
            require(statement.content.id(0) == holders.root and found == number, "another message")
            return fields

        def hold(statement: Statement) -> tuple[list[Statement], set[bytes]]:
            ids = message(statement, HOLD).array(0).strings(32)
            require(sha256(cbor("keymesh edition v1", holders.root, ids)) == envelope.edition, "another edition")
            offers = [document.statement(offer, Kind.SET_SECRETS) for offer in ids]
            return [statement, *offers], {key for offer in offers for key in message(offer, OFFER).array(1).strings()}

        def back_up(statement: Statement) -> tuple[BackUp, Statement]:
            fields = message(statement, BACK_UP)
            require(fields.items[:2] == [holders.statement.id, envelope.edition], "other holders, or another edition")
            context = cbor("keymesh set backup v1", holders.statement.id, envelope.edition, fields.number(2))
            return BackUp(fields.number(2), context, fields.data(3, SHARE * len(holders.holders))), statement

        statements, public_keys = next(document.parse(Kind.SET_SECRETS, hold), ([], set[bytes]()))
        back_ups = dict(document.parse(Kind.SET_SECRETS, back_up))
        is_complete = {each.number for each in back_ups} >= set(range(len(envelope.ciphertexts)))
        require(statements and is_complete, "its holders did not get the set secrets for this key's mask")
        return cls(envelope.edition, public_keys, list(back_ups), [*statements, *back_ups.values()])

    def shares(self, index: int, key: HolderKey) -> dict[bytes, int]:
        """Returns a holder's shares, by the id of each back-up that opens."""
        shares = {}
        for back_up in self.back_ups:
            with suppress(InvalidError):
                shares[back_up.id] = back_up.open(index, key)
        return shares

    def secret(self, number: int, threshold: int, answers: Mapping[int, Mapping[bytes, int]]) -> tuple[bytes, set[int]]:
        """Returns a set secret, and the indexes of the holders whose shares do not fit it."""
        for back_up in self.back_ups:
            if back_up.number != number:
                continue
            shares = {index: answer[back_up.id] for index, answer in answers.items() if back_up.id in answer}
            for chosen in combinations(shares, threshold):
                secret = group.interpolate_scalars({index: shares[index] for index in chosen})
                if xwing_public(group.scalar_bytes(secret)) in self.public_keys:
                    return group.scalar_bytes(secret), {
                        other
                        for other in shares.keys() - chosen
                        if group.interpolate_scalars({i: shares[i] for i in [other, *chosen[1:]]}) != secret
                    }
        raise InvalidError("the shares of a set secret do not fit together")
