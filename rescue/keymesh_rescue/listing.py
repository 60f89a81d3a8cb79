"""The content of a backup, as text."""

from collections.abc import Iterator

from .backup import Backup, Kind
from .encoding import InvalidError, date
from .keys import Tenant
from .request import Roots, Wanted, choose
from .volumes import header_copies

LIMITS = """
Some keys need the root for each use, so their values are useless, even if this list names holders for them:
those of Tang, Kubernetes, Vault's transit engine and AWS KMS, and of KMIP's Encrypt. For these, restore the mesh.
This program verifies signatures, but not whether their authors had the right, so names and states can be false."""


def _roots(tenant: Tenant, roots: Roots) -> Iterator[str]:
    for proposal in tenant.document.of_kind(Kind.PROPOSE_ROOT):
        yield f"  root_{proposal.id.hex()}"
        try:
            for sharing in roots.sharings(proposal.id):
                yield f"    holders: {sharing.holders}, from {sharing.holders.statement}"
                yield f"    public hash: {sharing.public_hash.hex()}"
        except InvalidError as error:
            yield f"    CANNOT BE OPENED: {error}"


def _keys(tenant: Tenant, roots: Roots) -> Iterator[str]:
    copies = header_copies(tenant)
    for key in sorted(tenant.keys.values(), key=tenant.path):
        notes = ["leased" if key.keyring.is_leased else "quorum", *tenant.states(key)]
        yield f"  {tenant.path(key)} ({', '.join(notes)})  key_{key.id.hex()}"
        if not key.versions:
            yield "    CANNOT BE OPENED: the backup has no ciphertext, as after a destruction"
        for version in key.versions:
            try:
                target = choose(Wanted(tenant, key, version), roots)
                status = f"needs {target.sharing.holders}" + (", has a mask" if target.mask else "")
            except InvalidError as error:
                status = f"CANNOT BE OPENED: {error}"
            yield f"    {version}  {date(version.time)}  {status}"
        for copy in copies:
            if copy.key == key.id:
                yield f"    copy of a header: @{copy.name}  {date(copy.time)}  under {copy.version}"


def lines(backup: Backup, tenants: list[Tenant]) -> Iterator[str]:
    yield f"Backup of mesh_{backup.mesh.hex()} from {date(backup.time)}"
    for tenant in tenants:
        yield f"\nTenant {tenant.document}"
        roots = Roots(tenant.document)
        yield from _roots(tenant, roots)
        yield from _keys(tenant, roots)
    yield LIMITS
