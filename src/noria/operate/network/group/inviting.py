"""The steps of `noria network invite`: issue, list and revoke a member's invitations."""

from __future__ import annotations

import asyncio
import re
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.bindings.access import ChainAccessError
from noria.bindings.members import read_retired
from noria.cli.network.output import say
from noria.cli.shared.node_access import amount_option
from noria.cli.shared.output import warn
from noria.cli.shared.quantities import parse_seconds
from noria.client.providers.endpoint import Endpoint
from noria.client.providers.rpc_access import RpcAccess
from noria.execution.accounts import AccountError, Keystore
from noria.node.group.errors import GroupError, InvalidInvitation, WrongCode
from noria.node.group.invitation import GroupKeys, Invitation, new_code, parse_invitation
from noria.node.group.inviter import POLL_SECONDS, Inviter
from noria.node.group.issued import LIFE_SECONDS, OWN, Issued, IssuedInvitations, id_of
from noria.node.group.old_fund import DUST
from noria.node.group.ports import EVERYWHERE
from noria.node.storage.node_folder import NodeFolder
from noria.operate.miner.folder import ACCOUNT, NODE
from noria.operate.network.group.folder import Member, command_for, has_chain, running_pid
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount, short_amount
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.hexes import format_data
from noria.primitives.text import one_line
from noria.primitives.times import format_time
from noria.primitives.types import Address

LIFE_DAYS_MAX: Final = 3_650
NOTE_CHARACTERS_MAX: Final = 80
EXPULSION_SECONDS: Final = 60.0


def issue(folder: Path, member: Member, expires: str | None, allowance: str | None, note: str) -> None:
    """Store a new invitation, and print its limits and its line."""
    seconds = LIFE_SECONDS if expires is None else parse_seconds(expires, "--expires")
    if seconds > LIFE_DAYS_MAX * 86_400:
        raise BadArgument(f"--expires {expires!r:.40} is more than {LIFE_DAYS_MAX}d: choose a shorter time")
    wei = member.allowance if allowance is None else amount_option(allowance, "--allowance")
    if len(note) > NOTE_CHARACTERS_MAX or not note.isprintable():
        raise BadArgument(f"--note must be one line of at most {NOTE_CHARACTERS_MAX} characters")
    invitation = member.invitation(new_code())
    issued = IssuedInvitations(folder).add(GroupKeys(invitation.code).key, seconds, wei, note)
    if running_pid(folder) is not None:
        with suppress(OperationError, AccountError, GroupError):
            asyncio.run(_warn_of_old_node(folder, member, invitation.code))
            _warn_of_money(folder, member, wei)
    elif has_chain(folder):
        warn(f"the invitation works only while this machine's node runs: run {command_for('up', folder)}")
    if member.is_native and has_chain(folder) and (not _is_founder(folder) or _has_retired(folder, member)):
        warn("this member is no founder, so the holders need `noria network admit` on one to run native code")
    say(f"{describe(issued)} Withdraw it with {command_for(f'invite --revoke {issued.id}', folder)}.")
    print()
    print_uses(invitation.line, member.join_command(invitation.line))


def describe(issued: Issued) -> str:
    """Return a sentence with an invitation's limits."""
    return (
        f"Invitation {issued.id} can take {exact_amount(issued.left or 0)} from this member until "
        f"{format_time(issued.expires or 0)}."
    )


def print_uses(line: str, join_command: str) -> None:
    """Print the commands that take an invitation."""
    print(f"To add a machine as a miner:\n\n    {join_command}\n")
    print(f"To send jobs from a machine:\n\n    noria network use {line}")


def print_issued(folder: Path) -> None:
    """Print a table of the member's invitations, without their codes."""
    rows = [
        (
            each.id,
            _state(each),
            "never" if each.expires is None else format_time(each.expires),
            exact_amount(each.used),
            "unlimited" if each.allowance is None else exact_amount(each.allowance),
            one_line(each.note),
        )
        for each in IssuedInvitations(folder).all()
    ]
    if not rows:
        say(f"This member has no invitations. Issue one with {command_for('invite', folder)}.")
        return
    rows.insert(0, ("ID", "STATE", "EXPIRES", "USED", "ALLOWANCE", "NOTE"))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("  ".join(map(str.ljust, row, widths)).rstrip())


def revoke(folder: Path, member: Member, named: str) -> None:
    """Delete the invitation with an id or a line. No message repeats `named`, which may be a secret."""
    name = named.strip().lower()
    if name != OWN and not re.fullmatch("[0-9a-f]{8}", name):
        try:
            key = GroupKeys(parse_invitation(name).code).key
        except InvalidInvitation:
            raise BadArgument(
                f"--revoke takes an invitation's line, or its id from {command_for('invite --list', folder)}"
            ) from None
        if key == member.group_keys().key:
            raise OperationError(
                "this line is from release 0.2 and cannot be revoked, but it gets no money once the group "
                "has adopted the forks: run `noria network upgrade` on each member"
            )
        name = id_of(key)
    store = IssuedInvitations(folder)
    accounts = store.accounts(name)
    if (issued := store.revoke(name)) is None:
        raise OperationError(
            f"this member has no invitation {name}: see {command_for('invite --list', folder)}, or revoke it "
            "on the member that issued it"
        )
    if name == OWN:
        say(f"This member fills its own wallet no more. {command_for('up', folder)} makes a new key for it.")
    else:
        say(f"Invitation {name} is revoked. It has used {exact_amount(issued.used)}, which its holders keep.")
    listed = " ".join(map(checksum_address, accounts))
    if accounts and _has_retired(folder, member):
        warn(f"this founder has retired, so only another one can expel: noria network expel {listed}")
    elif accounts:
        end = time.monotonic() + EXPULSION_SECONDS
        while store.accounts() and running_pid(folder) is not None and time.monotonic() < end:
            time.sleep(POLL_SECONDS)
        if store.accounts():
            warn(f"its accounts stay members until this machine's node runs and the chain grows: {listed}")
        else:
            say(f"Its accounts are expelled. To take some back, name them: noria network admit {listed}")


def _is_founder(folder: Path) -> bool:
    founders = {miner.address for miner in NodeFolder(folder / NODE).specification(None).miners}
    return any(account.address in founders for account in Keystore(folder / ACCOUNT).list())


def _has_retired(folder: Path, member: Member) -> bool:
    """Return whether the member's node runs, and shows that the member is a retired founder."""

    async def read() -> list[Address]:
        with suppress(ChainAccessError):
            async with RpcAccess(member.url) as access:
                return await read_retired(access) or []
        return []

    retired = [] if running_pid(folder) is None else asyncio.run(read())
    return any(account.address in retired for account in Keystore(folder / ACCOUNT).list())


def _state(issued: Issued) -> str:
    return "expired" if issued.has_expired else "spent" if issued.left == 0 else "valid"


async def _warn_of_old_node(folder: Path, member: Member, code: str) -> None:
    own = Invitation("127.0.0.1" if member.host == EVERYWHERE else member.host, member.rpc_port, code)
    try:
        async with Inviter(own, GroupKeys(code)):
            pass
    except WrongCode:
        warn(
            "this machine's node still runs an older noria, which does not know the invitation: run "
            f"{command_for('down', folder)} and {command_for('up', folder)}"
        )


def _warn_of_money(folder: Path, member: Member, allowance: int) -> None:
    node = Endpoint(member.url)

    def balance(account: bytes) -> int:
        return node.quantity("eth_getBalance", format_data(account), "latest")

    if balance(member.group_keys().fund.address) > DUST:
        warn(
            "the group's first invitation can still spend its whole fund: run `noria network upgrade` on "
            "each member to end that"
        )
        return
    for account in Keystore(folder / ACCOUNT).list()[:1]:
        if (wei := balance(account.address)) < allowance:
            warn(
                f"this member's account {checksum_address(account.address)} has only {short_amount(wei)}, "
                "less than the allowance: send money to it, or let a founder invite"
            )
