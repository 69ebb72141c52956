"""The members of a group with their names, as ``noria network members`` lists them."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass

from noria.account.machines.asking import NAMES_SECONDS, ask_machines
from noria.account.machines.known import GroupNames
from noria.account.providers.rpc_access import RpcAccess
from noria.account.wallet import open_wallet
from noria.bindings.access import ChainAccess
from noria.bindings.member_search import MemberList
from noria.bindings.members import read_members
from noria.node.group.issued import Issued
from noria.operate.miner.folder import read_account
from noria.operate.network.founders import FounderMachine, list_members
from noria.operate.network.group.folder import own_names
from noria.primitives.addresses import checksum_address
from noria.primitives.keys import PrivateKey
from noria.primitives.text import one_line
from noria.primitives.types import Address


@dataclass(frozen=True, slots=True)
class NamedMembers:
    """A row for each member, in the form of ``--json``, and a `gap` that says which may be missing."""

    rows: list[dict[str, str]]
    gap: str


async def read_roster(access: ChainAccess) -> NamedMembers:
    """Return the members as a machine without a node sees them. The user's wallet asks for the names."""
    wallet = await asyncio.to_thread(open_wallet, create=False)
    machines, people = await _read_names(access, wallet.key)
    # A node that has pruned its logs may not know a wallet that an invitation names.
    found = await list_members(access, [wallet.address, *people])
    return _roster(found, machines, people, {})


async def read_own_roster(machine: FounderMachine) -> NamedMembers:
    """Return the members as a member's machine or a local network sees them, with its own invitations."""
    machines: dict[Address, str] = {}
    people: dict[Address, str] = {}
    async with RpcAccess(machine.url) as access:
        found = await list_members(access, machine.known_accounts())
        if machine.network is None:
            machines, people = await _read_names(access, read_account(machine.folder))
            # The own node may have answered too late.
            people |= own_names(machine.folder)
    return _roster(found, machines, people, machine.invitations())


async def _read_names(access: ChainAccess, key: PrivateKey) -> tuple[dict[Address, str], dict[Address, str]]:
    """Return the names of the machines and those of the people, also from machines that are off."""
    answers = await ask_machines(access, key, NAMES_SECONDS)
    names = GroupNames(access.genesis_root, answers, await read_members(access))
    machines = {miner: names.machine(miner) for miner in answers}
    return machines, {Address(account): name for account, name in names.people.items()}


def _roster(
    found: MemberList,
    machines: Mapping[Address, str],
    people: Mapping[Address, str],
    invitations: Mapping[Address, Issued],
) -> NamedMembers:
    rows = []
    for account, role in found.roles.items():
        issued = invitations.get(account)
        machine = machines.get(account, "")
        note = people.get(account, machine) or (issued.note if issued else "")
        rows.append(
            {
                "account": checksum_address(account),
                "role": role,
                "invitation": issued.id if issued else "",
                "note": one_line(note),
                "machine": machine,
            }
        )
    return NamedMembers(rows, found.gap)
