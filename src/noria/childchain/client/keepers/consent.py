"""Says whom the users of a kept child trust, and lets money go there only if its owner has named them.

Consent is the keepers' hash. No question and no ``--yes`` replaces it, so an old script or a mistyped number
never accepts keepers. The hub compares the hash again, because the list can change before a deposit arrives.
"""

from __future__ import annotations

from typing import Final

from noria.bindings.access import ChainAccess
from noria.childchain.client.errors import KeepersNotTrusted
from noria.childchain.client.names import KnownChild
from noria.childchain.client.progress import Step
from noria.childchain.client.session import Report
from noria.childchain.hub.keepers import NamedKeeper, Roster
from noria.childchain.hub.views import read_committee
from noria.primitives.addresses import checksum_address
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.types import HASH_BYTES, Hash32

TRUST_OPTION: Final = "--trust-keepers"


def parse_keepers_hash(given: str | bytes | None) -> Hash32 | None:
    """Read a user's consent, or raise `ValueError`. A prefix is too little, since a thief could match it."""
    if given is None:
        return None
    found = parse_data(given) if isinstance(given, str) else given
    if not isinstance(found, bytes) or len(found) != HASH_BYTES:
        raise ValueError(f"the keepers' hash has {HASH_BYTES} bytes: `noria child status` shows it")
    return Hash32(found)


async def read_roster(access: ChainAccess, child: int) -> Roster | None:
    """Return a child's current keepers, or None for an ordinary child."""
    committee = await read_committee(access, child)
    return None if committee is None else committee.roster


async def check_consent(
    access: ChainAccess, child: KnownChild, keepers_hash: Hash32 | None, report: Report
) -> Roster | None:
    """Return any keepers. Show them and raise `KeepersNotTrusted` unless the hash is theirs."""
    roster = await read_roster(access, child.number)
    if roster is None:
        if keepers_hash is not None:
            raise KeepersNotTrusted(
                f"{child.label} has no keepers: check that you mean this child, and omit {TRUST_OPTION}"
            )
        return None
    if keepers_hash != roster.hash:
        show_keepers(roster, report)
        problem = (
            "leaves its data with keepers" if keepers_hash is None else "has other keepers than you named"
        )
        raise KeepersNotTrusted(
            f"{child.label} {problem}. Anybody can list any address, so ask them whether they keep child "
            f"{child.number}. To trust them with your money, pass {TRUST_OPTION} {format_data(roster.hash)} "
            "(trust_keepers)"
        )
    return roster


def show_keepers(roster: Roster, report: Report) -> None:
    """Report the keepers, and what they can do."""
    for keeper in roster.keepers:
        report(Step("keeper", describe_keeper(keeper)))
    report(Step("warning", describe_trust(roster)))


def describe_keeper(keeper: NamedKeeper) -> str:
    """Return a keeper's address and URL."""
    place = f"at {keeper.url}" if keeper.url else "without a URL"
    return f"{checksum_address(keeper.address)} {place}"


def describe_trust(roster: Roster | None = None) -> str:
    """Say how users can lose their money with these keepers, or with any."""
    enough = "enough" if roster is None else roster.need
    return (
        f"the operator and {enough} of the keepers can steal all money and tokens, or replace the keepers. "
        "As many keepers alone can take a child that has no operator, and do the same. One person may hold "
        "all the keys. If every copy of the child's data is lost, so are the money and tokens"
    )
