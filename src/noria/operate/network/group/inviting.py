"""Issues and revokes a member's invitations."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.account.providers.endpoint import Endpoint
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccessError
from noria.bindings.members import read_retired
from noria.execution.accounts import AccountError, Keystore
from noria.node.group.errors import GroupError, InvalidInvitation
from noria.node.group.invitation import GroupKeys, Invitation, new_code, parse_invitation
from noria.node.group.inviter import POLL_SECONDS
from noria.node.group.issued import OWN, Issued, IssuedInvitations, id_of
from noria.node.group.old_fund import DUST
from noria.node.storage.node_folder import NodeFolder
from noria.operate.miner.folder import ACCOUNT, NODE
from noria.operate.network.group.folder import Member, command_for, has_chain, running_pid
from noria.operate.network.group.node_facts import refuse_other_node
from noria.operate.reports import Report
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import short_amount
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.hexes import format_data
from noria.primitives.times import format_time
from noria.primitives.types import Address, Wei

EXPULSION_SECONDS: Final = 60.0


def issue(
    folder: Path, member: Member, seconds: int, wei: Wei, note: str, report: Report
) -> tuple[Invitation, Issued]:
    """Store an invitation that can take `wei` for `seconds`, and return its line and its record."""
    invitation = member.invitation(new_code())
    issued = IssuedInvitations(folder).add(GroupKeys(invitation.code).key, seconds, wei, note)
    if running_pid(folder) is not None:
        with suppress(OperationError, AccountError, GroupError):
            _warn_of_other_node(folder, member, report)
            _warn_of_money(folder, member, wei, report)
    elif has_chain(folder):
        report(
            "warning",
            f"the invitation works only while this machine's node runs: run {command_for('up', folder)}",
        )
    if member.is_native and has_chain(folder) and (not _is_founder(folder) or _has_retired(folder, member)):
        report(
            "warning",
            "this member is no founder, so the holders need `noria network admit` on one to run native code",
        )
    return invitation, issued


def extend(folder: Path, name: str, seconds: int | None, wei: int | None) -> Issued:
    """Give the invitation with an id at least `seconds` from now, and a remainder of at least `wei`.

    If one is None, that limit stays. If both are, the invitation gets its first grant once more.
    """
    store = IssuedInvitations(folder)
    if (issued := store.get(name.strip().lower())) is None:
        raise OperationError(
            f"this member has no invitation with that id: see {command_for('invite --list', folder)}, or "
            "extend it on the member that issued it"
        )
    # This also records the grant of an invitation from 0.6.0, before the extension raises its allowance.
    first_grant = store.first_grant(issued)
    if seconds is None and wei is None:
        seconds, wei = first_grant
    elif seconds is None and issued.has_expired:
        raise OperationError(
            f"invitation {issued.id} has expired, so money alone does not help: add --expires"
        )
    return store.extend(issued, seconds or 0, wei or 0)


def describe(issued: Issued) -> str:
    """Return a sentence with an invitation's limits."""
    return (
        f"Invitation {issued.id} can take {short_amount(issued.left or 0)} from this member until "
        f"{format_time(issued.expires or 0)}."
    )


def revoke(folder: Path, member: Member, named: str) -> tuple[Issued, list[Address]]:
    """Delete the invitation with an id or a line, and return it with the accounts that it has admitted.

    No message repeats `named`, which may be a secret.
    """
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
            f"on the member that issued it. After a restore, find its accounts with "
            f"{command_for('members', folder)}, and expel them"
        )
    return issued, accounts


def await_expulsion(folder: Path, member: Member, accounts: Sequence[Address], report: Report) -> bool:
    """Wait until the node has expelled the accounts that `revoke` has returned. Return whether it has."""
    listed = " ".join(map(checksum_address, accounts))
    if _has_retired(folder, member):
        report(
            "warning",
            f"this founder has retired, so only another one can expel: noria network expel {listed}",
        )
        return False
    store = IssuedInvitations(folder)
    end = time.monotonic() + EXPULSION_SECONDS
    while store.accounts() and running_pid(folder) is not None and time.monotonic() < end:
        time.sleep(POLL_SECONDS)
    if store.accounts():
        report(
            "warning",
            f"its accounts stay members until this machine's node runs and the chain grows: {listed}",
        )
        return False
    return True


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


def _warn_of_other_node(folder: Path, member: Member, report: Report) -> None:
    status = Endpoint(member.url).call("noria_status")
    try:
        refuse_other_node(folder, status)
    except OperationError as error:
        report("warning", str(error))


def _warn_of_money(folder: Path, member: Member, allowance: int, report: Report) -> None:
    node = Endpoint(member.url)

    def balance(account: bytes) -> int:
        return node.quantity("eth_getBalance", format_data(account), "latest")

    if balance(member.group_keys().fund.address) > DUST:
        report(
            "warning",
            "the group's first invitation can still spend its whole fund: run `noria network upgrade` on "
            "each member to end that",
        )
        return
    for account in Keystore(folder / ACCOUNT).list()[:1]:
        if (wei := balance(account.address)) < allowance:
            report(
                "warning",
                f"this member's account {checksum_address(account.address)} has only {short_amount(wei)}, "
                "less than the allowance: send money to it, or let a founder invite",
            )
