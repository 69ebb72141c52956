"""Finds the members that would run a service, before any money is locked."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from noria.bindings.members import read_members
from noria.hosting.client.first_version import Say
from noria.hosting.client.lease import LeaseError
from noria.hosting.heads import SEATS
from noria.hosting.hub.calls import ALLOWED_MAX
from noria.hosting.hub.views import App, read_offers
from noria.hosting.services.binaries import CONTINUES_ANYWAY, Binary
from noria.hosting.services.client.hosts import ServiceHosts
from noria.hosting.services.messages import AskConsent, Consent
from noria.hosting.services.settings import ServiceSettings
from noria.jail.connections.destinations import AllowList
from noria.market.requester.machine_names import machine_name
from noria.primitives.types import Address

Commands = Sequence[tuple[str, ...]]
Binaries = tuple[Binary, ...]


class NoHosts(LeaseError):
    """Too few members would run a service. The message gives each one's reason and remedy."""


async def consenting(
    hosts: ServiceHosts,
    settings: ServiceSettings,
    foreign: Commands,
    named: Sequence[Address],
    report: Say,
    seated: Sequence[Address] = (),
    binaries: Binaries = (),
) -> list[Address]:
    """Return the members that consent, among the `named` if there are any. Raise `NoHosts` below three.

    They must have the programs of the commands `foreign`, and be able to run the `binaries`. An optional one
    excludes members only if three remain. The `seated` need no room for another application.
    """
    members = await read_members(hosts.access)
    if members is None:
        raise NoHosts("this chain has no members, so it runs no native code: leave out --native")
    offers = await read_offers(hosts.access)
    reasons = {each: "it is no member's miner" for each in named if each not in members}
    asked = [each for each in named or members if each not in reasons]
    refusals, faults = await _ask(hosts, asked, settings, foreign, binaries)
    for each in asked:
        if each not in offers and each not in seated:
            reasons[each] = "it offers no hosting now: its owner can start it with --native --hosting"
    options = "--native --hosting --native-connect" if settings.destinations else "--native --hosting"
    silent = {each: f"{fault}; it must be running, with {options}" for each, fault in faults.items()}
    reasons = silent | reasons | refusals
    # The contract takes only a limited list of miners, so the cheapest come first.
    found = sorted((each for each in asked if each not in reasons), key=lambda each: offers.get(each, 0))
    if len(found) < SEATS:
        rest = listed(reasons) or "the group has no other miners: `noria network invite` adds one"
        if named:
            rest += ". Name other members with --hosts"
        raise NoHosts(
            f"a service needs three members that consent, but has {len(found)}, so nothing was paid: {rest}"
        )
    hosts.warn_of_releases(faults, report)
    unfit = await _ask_about_optional(hosts, found, settings, binaries)
    if len(found) - len(unfit) >= SEATS:
        found = [each for each in found if each not in unfit]
    else:
        _warn_of_unfit(unfit, report)
    return sorted(found[:ALLOWED_MAX])


async def check_seated(
    hosts: ServiceHosts,
    app: App,
    settings: ServiceSettings,
    foreign: Commands,
    report: Say,
    binaries: Binaries = (),
    present: ServiceSettings | None = None,
) -> None:
    """Raise `NoHosts` if a host of an open service could not run a new version.

    A host's silence only warns, unless the version adds destinations to those of the `present` one.
    """
    expelled = await hosts.expelled(app)
    members = [host for host in app.hosts if host not in expelled]
    refusals, faults = await _ask(hosts, members, settings, foreign, binaries)
    if refusals:
        raise NoHosts(
            f"not all hosts can run this version, so nothing has changed: {listed(refusals)}. "
            "`noria app backup` and `noria app restore --hosts` draw other hosts"
        )
    added = AllowList.parse(present.destinations if present else ()).missing(settings.destinations)
    # A silent host may not allow the new destinations, and could then never take over.
    if faults and added:
        raise NoHosts(
            f"every host must allow {', '.join(map(str, added))}, but these have not consented, so nothing "
            f"has changed: {listed(faults)}. Try again when they run with --native-connect, "
            "or draw other hosts with `noria app backup` and `noria app restore --hosts`"
        )
    if faults:
        report(f"warning: these hosts may be unable to take over: {listed(faults)}")
    answering = [each for each in members if each not in faults]
    _warn_of_unfit(await _ask_about_optional(hosts, answering, settings, binaries), report)


async def _ask(
    hosts: ServiceHosts,
    miners: Sequence[Address],
    settings: ServiceSettings,
    foreign: Commands,
    binaries: Binaries,
) -> tuple[dict[Address, str], dict[Address, str]]:
    """Return the miners' refusals, and the faults of those that do not answer."""
    questions = [AskConsent(replace(settings, command=command)) for command in foreign]
    questions = questions or [AskConsent(settings, has_command=True)]
    questions[0] = replace(questions[0], binaries=tuple(each for each in binaries if not each.is_optional))
    refusals: dict[Address, str] = {}
    faults: dict[Address, str] = {}
    for question in questions:
        left = [each for each in miners if each not in refusals and each not in faults]
        answers, failed = await hosts.ask_all(left, question, Consent)
        refusals |= {each: answer.refusal for each, answer in answers.items() if answer.refusal}
        faults |= failed
    return refusals, faults


async def _ask_about_optional(
    hosts: ServiceHosts, miners: Sequence[Address], settings: ServiceSettings, binaries: Binaries
) -> dict[Address, str]:
    """Return why miners cannot run the optional ones among `binaries`."""
    if not (optional := tuple(each for each in binaries if each.is_optional)):
        return {}
    answers, _ = await hosts.ask_all(
        miners, AskConsent(settings, has_command=True, binaries=optional), Consent
    )
    return {each: answer.refusal for each, answer in answers.items() if answer.refusal}


def _warn_of_unfit(reasons: Mapping[Address, str], report: Say) -> None:
    if reasons:
        report(f"warning: some miners cannot run a compiled file: {listed(reasons)}\n{CONTINUES_ANYWAY}")


def listed(reasons: Mapping[Address, str]) -> str:
    """Give each miner's address and its untrusted reason."""
    first = sorted(reasons.items())[: 2 * ALLOWED_MAX]
    return ";\n  ".join(f"{machine_name(miner)}: {reason:.600}" for miner, reason in first)
