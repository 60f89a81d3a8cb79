"""The key of a recovery holder, of a backup's recipient, or of a requester."""

from dataclasses import dataclass, field

from .ciphers import hash_scalar, hkdf, x25519_public, xwing_public
from .encoding import require, u8

LETTERS = "bcdefghjknprstux"
PURPOSE = b"keymesh recovery holder v1"


def _group(number: int, pair: bytes) -> str:
    """Returns the four letters for two bytes, and their check letter."""
    values = [int(digit, 16) for digit in pair.hex()]
    check = 0
    for value in values:
        check = (check ^ value) * 2
        if check >= 16:
            check ^= 19
    return "".join(LETTERS[value] for value in [*values, check ^ number])


@dataclass(frozen=True)
class Recipient:
    """The public keys to which a file is encrypted."""

    name: str
    sealing: bytes
    hybrid: bytes | None


@dataclass(frozen=True)
class HolderKey:
    seed: bytes = field(repr=False)

    @classmethod
    def parse(cls, text: str) -> "HolderKey":
        letters = "".join(text.lower().replace("-", " ").split())
        require(not letters.startswith("{"), "this is a card or another JSON file; use the file NAME.holder-key")
        require(len(letters) == 80, f"a key has 80 letters, but this has {len(letters)}; compare it with the paper")
        seed = b""
        for number in range(16):
            group = letters[5 * number : 5 * number + 5]
            problem = f"group {number + 1} of the key is mistyped; compare it with the paper"
            require(set(group) <= set(LETTERS), problem)
            pair = bytes.fromhex("".join(f"{LETTERS.index(letter):x}" for letter in group[:4]))
            require(_group(number, pair) == group, problem)
            seed += pair
        return cls(seed)

    def text(self) -> str:
        groups = [_group(number, self.seed[2 * number : 2 * number + 2]) for number in range(16)]
        return "".join(" ".join(groups[start : start + 4]) + "\n" for start in range(0, 16, 4))

    @property
    def sealing(self) -> bytes:
        return hkdf(b"", self.seed, b"keymesh holder sealing v1", 32)

    @property
    def hybrid(self) -> bytes:
        return hkdf(b"", self.seed, b"keymesh holder hybrid v1", 32)

    @property
    def public(self) -> bytes:
        return x25519_public(self.sealing)

    def recipient(self, name: str) -> Recipient:
        return Recipient(name, self.public, xwing_public(self.hybrid))

    def epoch_secret(self, index: int) -> int:
        share_seed = hkdf(b"", self.seed, b"keymesh holder shares v1", 32)
        return hash_scalar("epoch secret", share_seed, PURPOSE, u8(index))
