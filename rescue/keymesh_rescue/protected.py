"""A holder's key file that has a passphrase."""

import base64
import unicodedata
from dataclasses import dataclass

from cryptography.hazmat.primitives.kdf.argon2 import Argon2id

from .ciphers import sha256, stored
from .encoding import InvalidError, require
from .holder import HolderKey

TITLE = ["keymesh", "holder", "key"]
DAMAGED = "the file is damaged or incomplete; restore it from a copy"


@dataclass(frozen=True)
class ProtectedKey:
    salt: bytes
    sealed: bytes

    @classmethod
    def parse(cls, text: str) -> "ProtectedKey | None":
        """Returns None for a text without the title, such as a key without a passphrase."""
        words = text.split()
        if words[:3] != TITLE:
            return None
        require(len(words) > 4, DAMAGED)
        require(words[3] == "1", "the file has an unknown format; use a newer keymesh-rescue")
        try:
            data = base64.b64decode("".join(words[4:]), validate=True)
        except ValueError:
            raise InvalidError(DAMAGED) from None
        require(len(data) > 20 and sha256(data[:-4])[:4] == data[-4:], DAMAGED)
        return cls(data[:16], data[16:-4])

    def open(self, passphrase: str) -> HolderKey | None:
        """Returns None for a wrong passphrase. Systems differ in how they encode accents, and documents add blanks."""
        plain = "".join(" " if letter.isspace() else letter for letter in passphrase).strip()
        forms = [unicodedata.normalize(form, text) for text in (passphrase, plain) for form in ("NFD", "NFC")]
        for spelling in dict.fromkeys([passphrase, *forms]):
            argon2 = Argon2id(salt=self.salt, length=32, iterations=3, lanes=4, memory_cost=64 << 10)
            try:
                text = stored(argon2.derive(spelling.encode(errors="replace")), b"keymesh holder key 1", self.sealed)
            except InvalidError:
                continue
            return HolderKey.parse(text.decode(errors="replace"))
        return None
