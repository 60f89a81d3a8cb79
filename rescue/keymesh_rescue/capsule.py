"""Capsules, and the partials that open them."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from . import group
from .ciphers import committed, hash_bytes, hash_scalar
from .encoding import Fields, cbor, counted, require
from .group import SECOND_G, G, scalar_bytes


@dataclass(frozen=True)
class Capsule:
    """A capsule whose proof is valid for its label and group keys. Create it only with `verify`."""

    encoded: bytes
    label: bytes
    keys: list[bytes]
    context: bytes
    ephemeral: bytes
    commitment: bytes
    ciphertext: bytes

    @classmethod
    def verify(cls, encoded: bytes, label: bytes, group_keys: Sequence[bytes]) -> "Capsule":
        fields, keys = Fields.decode(encoded), counted(group_keys)
        require(fields.number(0) == 1, "the capsule has an unknown format, or needs a key in an HSM")
        first, second = group.point(fields.data(1)), group.point(fields.data(2))
        challenge, response = group.scalar(fields.data(3)), group.scalar(fields.data(4))
        commitment, ciphertext, context = fields.id(5), fields.data(6), hash_bytes("capsule context", label, *keys)
        nonces = [group.nonce_point(challenge, response, *pair) for pair in [(G, first), (SECOND_G, second)]]
        expected = hash_scalar("capsule proof", context, first, second, *nonces, commitment, ciphertext)
        require(challenge == expected, "the capsule does not belong to this key and root")
        return cls(encoded, label, keys, context, first, commitment, ciphertext)

    def _challenge(self, committee: int, index: int, public: bytes, value: bytes, *rest: bytes) -> int:
        digest, position = hash_bytes("capsule", self.encoded), bytes([committee, index])
        return hash_scalar("partial proof", digest, position, *self.keys, public, self.ephemeral, value, *rest)

    def partial(self, committee: int, index: int, share: int, binding: bytes) -> bytes:
        nonce = group.random_scalar()
        public, value = group.multiply(share, G), group.multiply(share, self.ephemeral)
        nonces = group.multiply(nonce, G), group.multiply(nonce, self.ephemeral)
        challenge = self._challenge(committee, index, public, value, binding, *nonces)
        return cbor(1, committee, index, value, scalar_bytes(challenge), scalar_bytes(nonce + challenge * share))

    def verify_partial(self, partial: bytes, committee: int, index: int, public: bytes, binding: bytes) -> bytes:
        """Returns the partial's point."""
        fields = Fields.decode(partial)
        require(fields.items[:3] == [1, committee, index], "a partial is of another holder or committee")
        value = group.point(fields.data(3))
        challenge, response = group.scalar(fields.data(4)), group.scalar(fields.data(5))
        nonces = [group.nonce_point(challenge, response, *pair) for pair in [(G, public), (self.ephemeral, value)]]
        require(challenge == self._challenge(committee, index, public, value, binding, *nonces), "a proof is invalid")
        return value

    def open(self, points: Mapping[int, Sequence[bytes]]) -> bytes:
        """Returns the payload. `points` has one point for each committee, by the index of the holder."""
        committees = zip(*points.values(), strict=True)
        secret = b"".join(group.interpolate_points(dict(zip(points, each, strict=True))) for each in committees)
        info = hash_bytes("capsule key", self.context, self.ephemeral)
        salt = b"keymesh-custody-v1 TDH2 key schedule"
        return committed(salt, secret, info, self.commitment, self.context, self.ciphertext)
