"""Hashes and ciphers, as in the sections "Notation" and "Ciphers" of the specification."""

import hashlib
import hmac

from cryptography.exceptions import InvalidSignature, InvalidTag
from cryptography.hazmat.primitives import hashes, hpke
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.mlkem import MLKEM768PrivateKey, MLKEM768PublicKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from .encoding import InvalidError, cbor, frame, require
from .group import ORDER

XWING_CIPHERTEXT = 1120
XWING_PUBLIC = 1216
COSE_HEADER = bytes.fromhex("a10127")
SUITES = {
    1: hpke.Suite(hpke.KEM.X25519, hpke.KDF.HKDF_SHA256, hpke.AEAD.AES_256_GCM),
    2: hpke.Suite(hpke.KEM.MLKEM768_X25519, hpke.KDF.HKDF_SHA256, hpke.AEAD.AES_256_GCM),
}


def sha256(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


def hash_bytes(purpose: str, *parts: bytes) -> bytes:
    """Returns `H`."""
    return sha256(frame(b"keymesh-custody-v1", b"\0\1", purpose.encode(), *parts))


def hash_scalar(purpose: str, *parts: bytes) -> int:
    """Returns `HS`."""
    digest = hashlib.sha512(frame(b"keymesh-custody-v1", b"\0\1", purpose.encode(), *parts)).digest()
    return int.from_bytes(digest, "little") % ORDER


def mac(key: bytes, message: bytes) -> bytes:
    return hmac.digest(key, message, "sha256")


def hkdf(salt: bytes, secret: bytes, info: bytes, length: int) -> bytes:
    return HKDF(hashes.SHA256(), length, salt, info).derive(secret)


def gcm(key: bytes, nonce: bytes, aad: bytes, ciphertext: bytes) -> bytes:
    require(len(key) == 32 and len(nonce) == 12, "a key or a ciphertext is too short")
    try:
        return AESGCM(key).decrypt(nonce, ciphertext, aad)
    except InvalidTag:
        raise InvalidError("a ciphertext does not decrypt") from None


def stored(key: bytes, aad: bytes, sealed: bytes) -> bytes:
    require(sealed[:1] == b"\1", "a ciphertext has an unknown format")
    return gcm(key, sealed[1:13], aad, sealed[13:])


def committed(salt: bytes, secret: bytes, info: bytes, commitment: bytes, aad: bytes, ciphertext: bytes) -> bytes:
    keys = hkdf(salt, secret, info, 64)
    require(hmac.compare_digest(keys[32:], commitment), "a key does not match its commitment")
    return gcm(keys[:32], bytes(12), aad, ciphertext)


def synthetic(length: int, secret: bytes, context: bytes, sealed: bytes) -> bytes:
    keys = hkdf(b"keymesh-custody-v1 mask key schedule", secret, context, 64)
    message = gcm(keys[:32], sealed[:12], context, sealed[length:])
    require(hmac.compare_digest(mac(keys[32:], message)[:length], sealed[:length]), "a nonce is not synthetic")
    return message


def verify_signature(public: bytes, domain: bytes, payload: bytes, signature: bytes) -> None:
    try:
        Ed25519PublicKey.from_public_bytes(public).verify(signature, cbor("Signature1", COSE_HEADER, domain, payload))
    except (InvalidSignature, ValueError):
        raise InvalidError("a signature is invalid") from None


def x25519_public(private: bytes) -> bytes:
    require(len(private) == 32, "an X25519 key has the wrong length")
    return X25519PrivateKey.from_private_bytes(private).public_key().public_bytes_raw()


def _xwing_keys(seed: bytes) -> tuple[MLKEM768PrivateKey, X25519PrivateKey]:
    expanded = hashlib.shake_256(seed).digest(96)
    return MLKEM768PrivateKey.from_seed_bytes(expanded[:64]), X25519PrivateKey.from_private_bytes(expanded[64:])


def xwing_public(seed: bytes) -> bytes:
    return b"".join(key.public_key().public_bytes_raw() for key in _xwing_keys(seed))


def xwing(seed: bytes, ciphertext: bytes) -> bytes:
    """Decapsulates. The library offers X-Wing only inside HPKE, but masks need its shared secret."""
    lattice, curve = _xwing_keys(seed)
    ephemeral = ciphertext[1088:]
    try:
        shared = lattice.decapsulate(ciphertext[:1088]) + curve.exchange(X25519PublicKey.from_public_bytes(ephemeral))
    except ValueError:
        raise InvalidError("an X-Wing ciphertext is invalid") from None
    return hashlib.sha3_256(shared + ephemeral + curve.public_key().public_bytes_raw() + b"\\.//^\\").digest()


def hpke_open(suite: int, private: bytes, info: bytes, sealed: bytes) -> bytes:
    try:
        if suite == 1:
            return SUITES[1].decrypt(sealed, X25519PrivateKey.from_private_bytes(private), info)
        return SUITES[2].decrypt(sealed, hpke.MLKEM768X25519PrivateKey(*_xwing_keys(private)), info)
    except (InvalidTag, ValueError):
        raise InvalidError("a sealed key does not decrypt") from None


def hpke_seal(suite: int, public: bytes, info: bytes, message: bytes) -> bytes:
    try:
        curve = X25519PublicKey.from_public_bytes(public[-32:])
        if suite == 1:
            return SUITES[1].encrypt(message, curve, info)
        lattice = MLKEM768PublicKey.from_public_bytes(public[:-32])
        return SUITES[2].encrypt(message, hpke.MLKEM768X25519PublicKey(lattice, curve), info)
    except ValueError:
        raise InvalidError("a recipient's public key is invalid") from None
