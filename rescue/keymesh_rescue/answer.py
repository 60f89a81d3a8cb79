"""A holder's answer, and the values that enough answers open."""

from collections.abc import Callable
from dataclasses import dataclass

from . import group
from .encoding import Fields, InvalidError, RescueError, cbor, frame, require
from .holder import HolderKey
from .request import Request, Target, Wanted
from .sharing import Holder


def _binding(request: Request, mask_shares: bytes) -> bytes:
    """Shares of set secrets have no proofs. The partial's proof covers them, so that no one else can change them."""
    return frame(b"keymesh rescue answer v1", request.digest, mask_shares)


def answerable(request: Request, sealing: bytes) -> list[tuple[Target, Holder]]:
    return [(target, holder) for target in request.targets if (holder := target.sharing.holders.find(sealing))]


def create(request: Request, key: HolderKey) -> list[bytes]:
    """Returns the parts of an answer: one that names request and holder, and one for each target of this holder."""
    parts = [cbor(1, request.digest, key.public)]
    for target, holder in answerable(request, key.public):
        shares = target.mask[1].shares(holder.index, key) if target.mask else {}
        mask_shares = cbor(*([back_up, group.scalar_bytes(share)] for back_up, share in shares.items()))
        partials = [
            target.capsule.partial(number, holder.index, committee.share(holder, key), _binding(request, mask_shares))
            for number, committee in enumerate(target.sharing.committees)
        ]
        parts.append(cbor(partials, mask_shares))
    return parts


@dataclass(frozen=True)
class Contribution:
    """One holder's verified answer for one target."""

    points: list[bytes]
    mask_shares: dict[bytes, int]

    @classmethod
    def verify(cls, request: Request, target: Target, index: int, fields: Fields) -> "Contribution":
        partials, binding = fields.array(0), _binding(request, fields.data(1))
        points = [
            target.capsule.verify_partial(partials.data(number), number, index, committee.public_share(index), binding)
            for number, committee in enumerate(target.sharing.committees)
        ]
        return cls(points, {pair.id(0): group.scalar(pair.data(1)) for pair in Fields.decode(fields.data(1)).arrays()})


class Answers:
    def __init__(self, request: Request, warn: Callable[[str], None]) -> None:
        self._request = request
        self._warn = warn
        self._received: list[tuple[str, Target, Holder, Fields]] = []

    def add(self, name: str, parts: list[bytes]) -> None:
        head = Fields.decode(parts[0])
        require(head.number(0) == 1, "it is from a newer keymesh-rescue")
        require(head.id(1) == self._request.digest, "it answers another request")
        expected = answerable(self._request, head.id(2))
        require(expected, "it is not from a holder of these keys")
        require(len(parts) == 1 + len(expected), "it does not answer for all keys")
        entries = [Fields.decode(part) for part in parts[1:]]
        self._received += [(name, *pair, entry) for pair, entry in zip(expected, entries, strict=True)]

    def value(self, wanted: Wanted) -> bytes:
        tenant, key, version = wanted.tenant, wanted.key, wanted.version
        sources = tenant.sources(key, version)
        for target in self._request.targets:
            if target.key.keyring.id == key.keyring.id and any(
                (source.capsule, source.purposes) == (target.source.capsule, target.source.purposes)
                for source in sources
            ):
                require(wanted.root_hash in (None, target.sharing.public_hash), "the root is not that in the token")
                content, generation = self._open(target), target.source.generation
                return tenant.open_leased(key, version, generation, content) if generation else content
        raise RescueError(f"the request does not include {tenant.path(key)}@{version}; create a request that does")

    def _contributions(self, target: Target) -> dict[int, Contribution]:
        valid: dict[int, Contribution] = {}
        for name, answered, holder, fields in self._received:
            if answered is not target:
                continue
            try:
                contribution = Contribution.verify(self._request, target, holder.index, fields)
            except InvalidError as error:
                self._warn(f"ignoring {name}: it claims to be from {holder}, but is false ({error})")
                continue
            if valid.setdefault(holder.index, contribution) is not contribution:
                self._warn(f"ignoring {name}: {holder} has already answered")
        return valid

    def _open(self, target: Target) -> bytes:
        holders, valid = target.sharing.holders, self._contributions(target)
        names = ", ".join(str(holder) for holder in holders.holders if holder.index in valid) or "none"
        if len(valid) < holders.threshold:
            raise RescueError(f"this key needs the answers of {holders}, but has those of {names}; get more answers")
        payload = target.capsule.open({index: valid[index].points for index in list(valid)[: holders.threshold]})
        if target.mask is None:
            return payload
        envelope, edition = target.mask
        shares = {index: contribution.mask_shares for index, contribution in valid.items()}
        try:
            found = [edition.secret(number, holders.threshold, shares) for number in range(len(envelope.ciphertexts))]
        except InvalidError as error:
            raise RescueError(f"{error}, so one of {names} has a false one; add the answer of another holder") from None
        for index in sorted({index for _, false in found for index in false}):
            self._warn(f"the answer of {holders.holders[index - 1]} has a false share of a set secret")
        return envelope.unmask(target.capsule, payload, [secret for secret, _ in found])
