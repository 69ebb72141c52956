"""``noria network members``, ``admit``, ``expel``, ``retire`` and ``lost``."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

import typer

from noria.account.providers.rpc_access import RpcAccess
from noria.cli.network.folder import AnyDirOption, find_folder, local_folder, used_group
from noria.cli.network.output import printer
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.confirmation import confirm
from noria.cli.shared.node_access import address_option, any_access
from noria.cli.shared.output import CliOutput, warn
from noria.cli.shared.render import table
from noria.node.devnet.layout import has_network, load_network
from noria.operate.network.founders import (
    FounderMachine,
    RetirementPreview,
    can_retire,
    local_machine,
    member_machine,
    vote_on_retirement,
)
from noria.operate.network.group.lost import LossDeclaration
from noria.operate.network.group.public import NO_MEMBERS, refuse_if_public
from noria.operate.network.roster import read_own_roster, read_roster
from noria.operate.reports import Report
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import OperationError
from noria.primitives.types import Address

app = typer.Typer()
_ACCOUNT: Final = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8"

AccountsArgument = Annotated[list[str], typer.Argument(help="Addresses of wallets or miners.")]


@command(app, examples=["noria network members"])
async def members(given: AnyDirOption = None) -> CliOutput:
    """List the accounts that can run native code, with their names and this member's invitations."""
    if find_folder(given)[1] is None and (used := used_group(given)) is not None:
        if used.public is not None:
            raise OperationError(f"{used.name} is a public network: {NO_MEMBERS}")
        async with any_access(None) as access:
            roster = await read_roster(access)
    else:
        roster = await read_own_roster(_find_machine(given))
    if roster.gap:
        warn(roster.gap)
    text = table(["NAME", "ROLE", "INVITATION", "ACCOUNT"], map(_member_cells, roster.rows))
    return CliOutput(text, {"members": roster.rows, "complete": not roster.gap})


def _member_cells(row: dict[str, str]) -> list[str]:
    # A machine's note repeats its name, unless its invitation has named a person.
    name = ", ".join(dict.fromkeys(filter(None, [row["machine"], row["note"]])))
    return [name or "-", row["role"], row["invitation"], row["account"]]


@command(app, examples=[f"noria network admit {_ACCOUNT}"])
async def admit(accounts: AccountsArgument, given: AnyDirOption = None) -> CliOutput:
    """Make accounts members, who can run native code on the machines that allow it. Run this on a founder."""
    return await _vote(accounts, given, yes=True)


@command(app, examples=[f"noria network expel {_ACCOUNT}"])
async def expel(accounts: AccountsArgument, given: AnyDirOption = None) -> CliOutput:
    """End the membership of accounts, and their native calls. Run this on a founder.

    No invitation admits them again. Only `noria network admit` on the same founder does.
    """
    return await _vote(accounts, given, yes=False)


@command(app, examples=[f"noria network retire {_ACCOUNT}", f"noria network retire {_ACCOUNT} --withdraw"])
async def retire(
    founder: Annotated[str, typer.Argument(help="The address of a founder's miner.")],
    withdraw: Annotated[bool, typer.Option("--withdraw", help="Take this founder's vote back.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask.")] = False,
    given: AnyDirOption = None,
    json_output: JsonOption = False,
) -> CliOutput:
    """Vote to retire a founder for good, for example after its key was copied. Run this on a founder.

    The founder's own vote suffices, or those of two thirds of all founders. It is then no member, and its
    admissions and expulsions end. It keeps its money and its weight.
    """
    target = address_option(founder, "FOUNDER")
    shown = checksum_address(target)
    machine = _find_machine(given)
    async with RpcAccess(machine.url) as access:
        if not await can_retire(access, target):
            return CliOutput(f"{shown} has retired already.", {"founder": shown, "retired": True})
        key = await machine.founder_key(access, target)
        if not withdraw:
            await _confirm_retirement(machine, access, key.address, target, yes, printer(json_output))
        tally = await vote_on_retirement(access, key, target, yes=not withdraw)
    if tally is None:
        return CliOutput(f"{shown} has retired.", {"founder": shown, "retired": True})
    count = f"{tally.votes} of the {tally.needed} votes"
    return CliOutput(
        f"{shown} stays a founder: its retirement has {count} that it needs.",
        {"founder": shown, "retired": False, "votes": tally.votes, "votes_needed": tally.needed},
    )


@command(app, examples=[f"noria network lost {_ACCOUNT}", f"noria network lost {_ACCOUNT} --withdraw"])
async def lost(
    miners: Annotated[list[str], typer.Argument(help="Addresses of miners that `noria status` awaits.")],
    withdraw: Annotated[bool, typer.Option("--withdraw", help="Wait for these machines again.")] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask.")] = False,
    given: AnyDirOption = None,
) -> CliOutput:
    """Declare machines of a group lost, so that finality returns without them. Run this on one founder.

    Only one side may do so. If those machines still run somewhere, the group can split into two chains. Only
    this machine knows the declaration, and it covers only the present stall. A majority does not need it.
    """
    addresses = list(dict.fromkeys(address_option(each, "MINERS") for each in miners))
    shown = [checksum_address(each) for each in addresses]
    folder, member = find_folder(given)
    if member is None or member.is_public:
        raise OperationError("this needs a group's member: run it on a founder's machine, or pass --dir")
    declaration = LossDeclaration(folder, member, addresses)
    if withdraw:
        declaration.withdraw()
        text = f"No longer declared lost: {', '.join(shown)}. Blocks that became final meanwhile stay final."
        return CliOutput(text, {"withdrawn": shown})
    declaration.check()
    warn(
        "only one side may do this: if these machines still run somewhere, or start again without a link to"
        " this one, the group can split, and one part then loses its payments since the stall began"
    )
    await confirm("Are they off for good, as their owners confirm?", yes)
    outlook = declaration.make()
    return CliOutput(f"Declared lost: {', '.join(shown)}. {outlook}", {"lost": shown, "outlook": outlook})


def _find_machine(given: Path | None) -> FounderMachine:
    folder, member = find_folder(given)
    if member is None:
        if not has_network(folder := local_folder(given)):
            problem = f"{folder} holds no network" if given else "found no node on this machine"
            raise OperationError(f"{problem}: run this on a machine that founded the group, or pass --dir")
        return local_machine(load_network(folder.absolute()))
    refuse_if_public(member, NO_MEMBERS)
    return member_machine(folder, member)


async def _vote(named: list[str], given: Path | None, *, yes: bool) -> CliOutput:
    accounts = list(dict.fromkeys(address_option(each, "ACCOUNTS") for each in named))
    await _find_machine(given).vote(accounts, yes=yes)
    shown = [checksum_address(account) for account in accounts]
    text = "\n".join(f"{account} is {'a member' if yes else 'expelled'}." for account in shown)
    return CliOutput(text, {"admitted" if yes else "expelled": shown})


async def _confirm_retirement(
    machine: FounderMachine, access: RpcAccess, voter: Address, target: Address, yes: bool, report: Report
) -> None:
    """Ask until the user has agreed to what the vote does now. Another founder can vote meanwhile."""
    agreed = None
    while (preview := await machine.preview_retirement(access, voter, target)) != agreed:
        if agreed is not None:
            warn("the effect of this vote has changed while the question was open")
        _describe_retirement(preview, checksum_address(target), report)
        await confirm("Vote for the retirement?", yes)
        if yes:
            return
        agreed = preview


def _describe_retirement(preview: RetirementPreview, founder: str, report: Report) -> None:
    effect = preview.effect
    tally = preview.tally
    for heading, accounts in (
        ("Members that lose their membership, until another founder admits them", effect.leaving),
        ("Expelled accounts that return, with another founder's yes or invitation", effect.returning),
    ):
        report("info", f"{heading}:" if accounts else f"{heading}: none found.")
        for account in accounts:
            report("block", f"    {checksum_address(account)}")
    if effect.gap:
        warn(f"{effect.gap}, so these lists may lack wallets: admit or expel those on another founder first")
    if preview.is_decisive:
        report("info", f"This vote retires {founder} for good.")
    else:
        report("info", f"This is vote {tally.votes} of the {tally.needed} that retire {founder} for good.")
