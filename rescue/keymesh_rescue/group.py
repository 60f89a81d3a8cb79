"""The group ristretto255. Points are their 32 bytes, and libsodium computes with them. Scalars are integers."""

import secrets
from collections.abc import Collection, Iterable, Mapping

from .encoding import require

try:
    import pysodium
except ValueError:
    raise SystemExit("error: cannot load libsodium; install it, on Debian with `apt install libsodium23`") from None

ORDER = 2**252 + 27742317777372353535851937790883648493
IDENTITY = bytes(32)
G: bytes = pysodium.crypto_scalarmult_ristretto255_base((1).to_bytes(32, "little"))
SECOND_G = bytes.fromhex("aaf543b9caafa1cc5e1ce206ae04d62fbef36891408196b4450a12c605961c54")


def point(data: bytes) -> bytes:
    # libsodium 1.0.18 ignores the highest bit, which a canonical encoding never has.
    is_canonical = len(data) == 32 and data[31] < 0x80 and pysodium.crypto_core_ristretto255_is_valid_point(data)
    require(is_canonical and data != IDENTITY, "invalid point")
    return data


def scalar(data: bytes) -> int:
    value = int.from_bytes(data, "little")
    require(len(data) == 32 and value < ORDER, "invalid scalar")
    return value


def scalar_bytes(value: int) -> bytes:
    return (value % ORDER).to_bytes(32, "little")


def random_scalar() -> int:
    return 1 + secrets.randbelow(ORDER - 1)


def multiply(factor: int, base: bytes) -> bytes:
    if factor % ORDER == 0 or base == IDENTITY:  # libsodium treats this result as an error
        return IDENTITY
    return bytes(pysodium.crypto_scalarmult_ristretto255(scalar_bytes(factor), base))


def combine(terms: Iterable[tuple[int, bytes]]) -> bytes:
    """Returns the sum of all factor * point."""
    total = IDENTITY
    for factor, base in terms:
        total = pysodium.crypto_core_ristretto255_add(total, multiply(factor, base))
    return total


def nonce_point(challenge: int, response: int, base: bytes, public: bytes) -> bytes:
    """Returns `N(B, P)` of a proof."""
    return combine([(response, base), (-challenge, public)])


def lagrange(index: int, indexes: Collection[int]) -> int:
    result = 1
    for other in indexes:
        if other != index:
            result = result * other * pow(other - index, -1, ORDER) % ORDER
    return result


def interpolate_scalars(shares: Mapping[int, int]) -> int:
    return sum(lagrange(index, shares) * share for index, share in shares.items()) % ORDER


def interpolate_points(shares: Mapping[int, bytes]) -> bytes:
    return combine((lagrange(index, shares), share) for index, share in shares.items())
