"""Sets of holders, the deals of custodians, and the shares that holders compute from them."""

from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice, product

from . import group
from .backup import Document, Kind, Statement
from .ciphers import XWING_PUBLIC, committed, hash_bytes, hash_scalar, sha256
from .encoding import Fields, InvalidError, RescueError, cbor, counted, frame, printable, require, split, u8
from .group import ORDER, G
from .holder import PURPOSE, HolderKey, Recipient

MAX_HOLDERS = 16
MAX_COMMITTEES = 8
MAX_CANDIDATES = 64


@dataclass(frozen=True)
class Holder:
    index: int
    recipient: Recipient
    encoded_key: bytes
    public: bytes

    @classmethod
    def parse(cls, index: int, fields: Fields) -> "Holder":
        key = Fields.decode(fields.data(2))
        require(key.items[:3] == [1, 32, index], "a holder's key has the wrong index")
        public, challenge, response = group.point(key.data(3)), group.scalar(key.data(4)), group.scalar(key.data(5))
        nonce = group.nonce_point(challenge, response, G, public)
        require(challenge == hash_scalar("epoch key proof", PURPOSE, u8(index), public, nonce), "invalid holder's key")
        hybrid = fields.data(3, XWING_PUBLIC) if fields.has(3) else None
        return cls(index, Recipient(fields.text(0), fields.id(1), hybrid), fields.data(2), public)

    def __str__(self) -> str:
        return printable(self.recipient.name)


@dataclass(frozen=True)
class HolderSet:
    statement: Statement
    root: bytes
    threshold: int
    holders: list[Holder]

    @classmethod
    def parse(cls, statement: Statement) -> "HolderSet":
        threshold, entries = statement.content.number(1), statement.content.array(2).arrays()
        require(1 <= threshold <= len(entries) <= MAX_HOLDERS, "invalid number of holders")
        holders = [Holder.parse(index, entry) for index, entry in enumerate(entries, 1)]
        return cls(statement, statement.content.id(0), threshold, holders)

    def find(self, sealing: bytes) -> Holder | None:
        return next((holder for holder in self.holders if holder.recipient.sealing == sealing), None)

    def __str__(self) -> str:
        return f"{self.threshold} of {', '.join(map(str, self.holders))}"


@dataclass(frozen=True)
class Package:
    """The public package of one committee in one epoch."""

    statement: Statement
    place: tuple[bytes, int, int]
    """Root, committee and epoch: `sharing` in the specification."""
    encoded: bytes
    threshold: int
    group_key: bytes
    custodians: list[bytes]

    @classmethod
    def parse(cls, statement: Statement) -> "Package":
        content = statement.content
        if statement.kind == Kind.ATTEST_ROOT:
            place, encoded = (content.id(0), content.number(1), content.number(3)), content.data(5)
        else:
            number, message = content.array(1).choice()
            require(number == 4, "the message has no package")
            place, encoded = _place(content.array(0)), message.array(1).data(2)
        fields = Fields.decode(encoded)
        custodians = [group.point(point) for point in split(fields.data(4), 32)]
        is_valid = fields.number(0) == 1 and 1 <= fields.number(1) <= fields.number(2) == len(custodians) <= 255
        require(is_valid, "invalid public package")
        return cls(statement, place, encoded, fields.number(1), group.point(fields.data(3)), custodians)

    def session(self, document: Document, holders: HolderSet) -> bytes:
        context = cbor("keymesh recovery v1", document.mesh, document.id, holders.statement.id, self.place)
        sizes = u8(holders.threshold) + u8(len(holders.holders))
        keys = counted([holder.encoded_key for holder in holders.holders])
        return hash_bytes("recovery session", context, sizes, hash_bytes("root public", self.encoded), *keys)


def _place(fields: Fields) -> tuple[bytes, int, int]:
    return fields.id(0), fields.number(1), fields.number(2)


@dataclass(frozen=True)
class Deal:
    statement: Statement
    encoded: bytes
    dealer: int
    session: bytes
    commitments: list[bytes]
    ephemeral: bytes
    boxes: list[bytes]

    @classmethod
    def parse(cls, statement: Statement, holders: HolderSet) -> "Deal":
        require(statement.content.id(0) == holders.statement.id, "the deal is for other holders")
        fields = Fields.decode(statement.content.data(2))
        dealer, session, ephemeral = fields.number(2), fields.id(3), group.point(fields.data(5))
        commitments = [group.point(point) for point in split(fields.data(4, 32 * (holders.threshold - 1)), 32)]
        recipients, boxes = fields.data(8), fields.data(9, 80 * len(holders.holders))
        require(fields.items[:2] == [1, 34] and 1 <= dealer <= 255, "invalid deal")
        require(list(recipients) == [holder.index for holder in holders.holders], "invalid recipients of a deal")
        challenge = group.scalar(fields.data(6))
        nonce = group.nonce_point(challenge, group.scalar(fields.data(7)), G, ephemeral)
        expected = hash_scalar("deal proof", session, u8(dealer), fields.data(4), ephemeral, recipients, boxes, nonce)
        require(challenge == expected, "invalid proof of a deal")
        return cls(statement, statement.content.data(2), dealer, session, commitments, ephemeral, split(boxes, 80))


@dataclass(frozen=True)
class Committee:
    """The chosen deals of one committee, in the order of their dealers: D in the specification."""

    package: Package
    deals: list[Deal]

    def _shift(self, index: int) -> int:
        hashes = counted([hash_bytes("deal", deal.encoded) for deal in self.deals])
        shift = hash_scalar("resharing shift", self.deals[0].session, *hashes)
        return shift * pow(index, len(self.deals[0].commitments), ORDER)

    def _public_part(self, deal: Deal, index: int) -> bytes:
        polynomial = [self.package.custodians[deal.dealer - 1], *deal.commitments]
        return group.combine((index**power, point) for power, point in enumerate(polynomial))

    def public_share(self, index: int) -> bytes:
        dealt = group.interpolate_points({deal.dealer: self._public_part(deal, index) for deal in self.deals})
        return group.combine([(1, dealt), (self._shift(index), G)])

    def share(self, holder: Holder, key: HolderKey) -> int:
        index, parts = holder.index, {}
        for deal in self.deals:
            info = hash_bytes("sub-share key", deal.session, bytes([deal.dealer, index]), deal.ephemeral, holder.public)
            secret, box = group.multiply(key.epoch_secret(index), deal.ephemeral), deal.boxes[index - 1]
            try:
                opened = committed(b"keymesh-custody-v1 sub-share key schedule", secret, info, box[:32], info, box[32:])
                parts[deal.dealer] = group.scalar(opened)
                require(group.multiply(parts[deal.dealer], G) == self._public_part(deal, index), "false share")
            except InvalidError:
                raise RescueError(
                    f"the deal {deal.statement} has a false share for {holder}; "
                    f"ask the requester for a new request with --without stm_{deal.statement.id.hex()}"
                ) from None
        return (group.interpolate_scalars(parts) + self._shift(index)) % ORDER


@dataclass(frozen=True)
class Sharing:
    """One way to a root: a set of holders, and enough deals of each committee."""

    holders: HolderSet
    committees: tuple[Committee, ...]

    @property
    def group_keys(self) -> list[bytes]:
        return [committee.package.group_key for committee in self.committees]

    @property
    def public_hash(self) -> bytes:
        return sha256(b"keymesh root pin v1" + frame(*self.group_keys))

    @property
    def statements(self) -> list[Statement]:
        deals = [deal.statement for committee in self.committees for deal in committee.deals]
        return [self.holders.statement, *(committee.package.statement for committee in self.committees), *deals]


def _committees(document: Document, holders: HolderSet, only: Collection[bytes] | None) -> Iterator[Committee]:
    """Yields a choice of deals for each package that has enough: first those of drills, then the latest epochs."""
    drills = document.parse(Kind.PASS_DRILL, lambda drill: drill.content.array(2).strings(32))
    drilled = {deal for deals in drills for deal in deals}
    sessions: defaultdict[bytes, dict[int, Deal]] = defaultdict(dict)
    valid = document.parse(Kind.DEAL_TO_HOLDERS, lambda statement: Deal.parse(statement, holders))
    for deal in sorted(valid, key=lambda deal: (deal.statement.id not in drilled, deal.dealer)):
        if only is None or deal.statement.id in only:
            sessions[deal.session].setdefault(deal.dealer, deal)
    found = []
    for statement in document.of_kind(Kind.ATTEST_ROOT, Kind.EPOCH):
        with suppress(InvalidError):
            package = Package.parse(statement)
            require(package.place[0] == holders.root, "the package is of another root")
            candidates = sessions.pop(package.session(document, holders), {}).values()
            deals = [deal for deal in candidates if deal.dealer <= len(package.custodians)][: package.threshold]
            require(len(deals) == package.threshold, "too few deals")
            publics = {deal.dealer: package.custodians[deal.dealer - 1] for deal in deals}
            require(group.interpolate_points(publics) == package.group_key, "false package")
            found.append(Committee(package, sorted(deals, key=lambda deal: deal.dealer)))
    yield from sorted(found, key=lambda c: (any(d.statement.id not in drilled for d in c.deals), -c.package.place[2]))


def sharings(document: Document, root: bytes, only: Collection[bytes] | None = None) -> list[Sharing]:
    """Returns the ways to a root, with the newest holders first. `only` limits the sets of holders and the deals."""
    proposal = document.statement(root, Kind.PROPOSE_ROOT).content
    require(not proposal.has(1), "it needs a key in an HSM")
    count = len(proposal.array(0))
    require(1 <= count <= MAX_COMMITTEES, "it has an invalid number of committees")
    sets = [found for found in document.parse(Kind.NAME_HOLDERS, HolderSet.parse) if found.root == root]
    sets = [found for found in sets if only is None or found.statement.id in only]
    require(sets, "it has no recovery holders")
    result: list[Sharing] = []
    for holders in sorted(sets, key=lambda holders: -holders.statement.time):
        # A false package has another group key. Only a capsule's proof shows which one is right, so keep one of each.
        choices: list[dict[bytes, Committee]] = [{} for _ in range(count)]
        for committee in _committees(document, holders, only):
            if committee.package.place[1] < count:
                choices[committee.package.place[1]].setdefault(committee.package.group_key, committee)
        combinations = product(*(choice.values() for choice in choices))
        result += [Sharing(holders, committees) for committees in islice(combinations, MAX_CANDIDATES)]
    require(result, "too few custodians had dealt to its holders")
    return result
