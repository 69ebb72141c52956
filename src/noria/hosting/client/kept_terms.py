"""The price, the use and the miners that a new lease keeps from a closed application or from a backup."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from noria.hosting.client.backups import Backup, LeaseTerms
from noria.hosting.client.first_version import Say
from noria.hosting.client.kept_options import KeptOptions, about_kept
from noria.hosting.client.lease import Lease, LeaseError
from noria.hosting.client.terms import Terms
from noria.hosting.heads import SEATS
from noria.hosting.hub import money
from noria.hosting.hub.views import App
from noria.hosting.version import Update
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount, format_amount
from noria.primitives.types import Address


@dataclass(frozen=True, slots=True)
class EndedApp:
    """A closed application. Its last `update` is known only while former hosts keep it, for about a week."""

    app: App
    update: Update | None = None
    options: KeptOptions | None = None

    def may_have_been(self, *, is_native: bool) -> bool:
        """Return whether it may have had this kind. A service always has a list of miners."""
        if self.update:
            return self.update.is_native == is_native
        return bool(self.app.allowed) or not is_native


async def opening_terms(
    terms: Terms, ended: EndedApp | None, backup: Backup | None, lease: Lease, report: Say, *, is_native: bool
) -> Terms:
    """Fill in the omitted terms of a new lease. The closed application's come first, as the later word."""
    budget = terms.budget_wei(lease.name, "500 NOR" if is_native else "50 NOR")
    earlier = backup.terms if backup else None
    if backup and not earlier:
        source = "the defaults apply, and hosts that you have not chosen get its data"
        if ended:
            source = f"those of the closed {lease.name} apply"
        report(
            "warning: this backup comes from an earlier release, and lacks the terms --use, --price and "
            f"--hosts. Unless you pass them, {source}"
        )
    if ended and not backup:
        report(f"{lease.name} was closed, so it begins empty: `noria app restore` brings data back")
    # The use means something else for the other kind.
    if ended and ended.may_have_been(is_native=is_native):
        earlier = LeaseTerms.of(ended.app)
    present = named_miners(ended.app.allowed, ended.options) if ended else ()
    terms = keep_miners(terms, present, backup, report)
    if earlier is None:
        return terms
    return await _keep_rates(terms, budget, earlier, lease, report, is_native=is_native)


def named_miners(allowed: Sequence[Address], options: KeptOptions | None) -> Sequence[Address]:
    """Return a lease's list of miners, unless its version shows that the owner has not named them."""
    return () if options and tuple(allowed) == options.found_miners else allowed


def keep_miners(terms: Terms, present: Sequence[Address], backup: Backup | None, report: Say) -> Terms:
    """Fill in an omitted ``--hosts``, with the application's `present` ones or else with the backup's."""
    if terms.miners is not None or "hosts" in terms.reset:
        return terms
    saved: Sequence[Address] = ()
    if backup and backup.terms:
        saved = named_miners(backup.terms.allowed, KeptOptions.of(backup.version, backup.chunks.__getitem__))
    if saved and (others := sorted(set(present).difference(saved))):
        report(f"warning: the backup's --hosts did not include {_listed(others)}, who may now get its data")
    if not (miners := _listed(present or saved)):
        return terms
    report(*about_kept({"hosts": f"--hosts {miners}"}))
    return replace(terms, miners=miners)


async def _keep_rates(
    terms: Terms, budget: int, earlier: LeaseTerms, lease: Lease, report: Say, *, is_native: bool
) -> Terms:
    """Fill in an omitted ``--price`` and ``--use``. A value that cannot open the lease gets a warning."""
    price = await lease.quote(terms.price_wei(), terms.allowed())
    flags = {}
    if terms.price is None and "price" not in terms.reset:
        text = format_amount(earlier.price, "wei")
        with suppress(LeaseError):
            if earlier.price < price or budget >= money.least_budget(earlier.price, earlier.use):
                price = await lease.quote(earlier.price, terms.allowed())
        if price == earlier.price:
            terms = replace(terms, price=text)
            flags["price"] = f'--price "{text}"'
        else:
            obstacle = "too few hosts accept" if earlier.price < price else "the budget does not cover"
            report(f'warning: {obstacle} the earlier --price "{text}", so the default applies')
    if terms.use is None and "use" not in terms.reset:
        text = f"{exact_amount(earlier.use // SEATS if is_native else earlier.use)}/day"
        # A default that this budget covers is lower, so the owner's limit is never raised.
        if budget < money.least_budget(price, earlier.use):
            report(f'warning: the budget does not cover the earlier --use "{text}", so the default applies')
        else:
            terms = replace(terms, use=text)
            flags["use"] = f'--use "{text}"'
    for line in about_kept(flags):
        report(line)
    return terms


def _listed(miners: Sequence[Address]) -> str:
    return ",".join(map(checksum_address, miners))
