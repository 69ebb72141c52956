"""Who runs what on a group's machines, as rows for the output."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from noria.account.machines.asking import NAMES_SECONDS, ask_machines
from noria.account.machines.known import GroupNames
from noria.account.wallet import open_wallet
from noria.bindings.access import ChainAccess
from noria.bindings.members import is_member, read_members
from noria.market.messages import JobActivity, MachineActivity, NativeUse, WaitGroup
from noria.market.requester.errors import plain_text
from noria.market.requester.machine_names import machine_name
from noria.market.requester.waits import FOR_ROOM, UNKNOWN, WAITS_AT_MACHINE, WHY_UNKNOWN
from noria.operate.miner.folder import read_account
from noria.operate.network.group.folder import find_member, own_names
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import Error, OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.text import one_line
from noria.primitives.types import Address


async def read_group_activity(access: ChainAccess, folder: Path | None = None) -> list[dict[str, Any]]:
    """Return a row for each machine. Its ``jobs`` are None if they are unknown, and ``problem`` says why.

    The miner in `folder` asks if it is a member, and otherwise the user's wallet.

    Raises
    ------
    OperationError, WalletError, ChainAccessError
        If this user has no member's key, or the chain cannot be read.
    """
    answers = await ask_machines(access, await _member_key(access, folder))
    names = GroupNames(access.genesis_root, answers)
    return [machine_row(miner, answer, names) for miner, answer in answers.items()]


async def read_machines(access: ChainAccess, folder: Path | None) -> dict[str, Any]:
    """Return `read_group_activity` as ``machines``, or None there and the cause as ``machines_problem``."""
    problem = "the chain names no members, which needs the fork native"
    try:
        if await read_members(access) is not None:
            return {"machines": await read_group_activity(access, folder), "machines_problem": None}
    except Error as error:
        problem = str(error)
    return {"machines": None, "machines_problem": problem}


def member_folder() -> Path | None:
    """Return the folder of this user's own member, whose key may ask the machines; None on a laptop."""
    folder, member = find_member(None)
    return None if member is None else folder


def machine_row(miner: Address, answer: MachineActivity | str, names: GroupNames) -> dict[str, Any]:
    """Return a machine's answer, or the reason why it gave none. What it has not told is None."""
    row: dict[str, Any] = {
        "miner": checksum_address(miner),
        "name": names.machine(miner),
        "shown_name": machine_name(miner),
        **dict.fromkeys(("cores", "rest", "jobs", "problem", "labels", "native")),
        **dict.fromkeys(NativeUse.__struct_fields__),
    }
    if isinstance(answer, str):
        return row | {"problem": answer, "labels": list(names.labels(miner)) or None}
    jobs = job_rows(answer.jobs, names.people)
    row |= {"cores": answer.cores, "rest": plain_text(answer.rest), "jobs": jobs}
    row |= {"labels": list(answer.labels), "native": answer.native is not None}
    if answer.native is not None:
        row |= msgspec.structs.asdict(answer.native)
    return row


async def read_names(access: ChainAccess, key: PrivateKey, folder: Path) -> dict[bytes, str]:
    """Return the names of a group's accounts. The own node may answer too late, so `folder` is read too."""
    answers = await ask_machines(access, key, NAMES_SECONDS)
    names = GroupNames(access.genesis_root, answers)
    found: dict[bytes, str] = {miner: names.machine(miner) for miner in answers}
    found.update(names.people)
    found.update(own_names(folder).items())
    return found


async def find_named(access: ChainAccess, folder: Path | None, name: str) -> list[str]:
    """Return the addresses of the machines with this name, or else those of the people with it."""
    answers = await ask_machines(access, await _member_key(access, folder), NAMES_SECONDS)
    names = GroupNames(access.genesis_root, answers)
    machines = [miner for miner in answers if names.machine(miner).casefold() == name.casefold()]
    people = [account for account, each in names.people.items() if each.casefold() == name.casefold()]
    return [checksum_address(Address(each)) for each in machines or people if name]


async def read_namesakes(access: ChainAccess, key: PrivateKey, name: str) -> list[Address]:
    """Return the members that are known by a machine's name, apart from the miner with this `key`."""
    answers = await ask_machines(access, key, NAMES_SECONDS)
    members = GroupNames(access.genesis_root, answers, await read_members(access)).members
    named = [miner for miner, known in members.items() if known.name == name.casefold()]
    return [miner for miner in named if miner != key.address]


def job_rows(jobs: Sequence[JobActivity], people: Mapping[bytes, str]) -> list[dict[str, Any]]:
    """Return jobs for the output, ordered by person. A name holds only printable characters."""
    rows: list[dict[str, Any]] = [
        {
            "job": each.job,
            "account": checksum_address(Address(each.account)),
            "name": one_line(people.get(each.account, "")),
            "native": each.is_native,
            "detached": each.is_detached,
            "script": each.script or None,
            "running": msgspec.to_builtins(each.running),
            "waiting": msgspec.to_builtins(each.waiting),
            "waits": _wait_rows(each),
        }
        for each in jobs
    ]
    return sorted(rows, key=lambda row: (row["name"], row["account"], row["job"]))


def _wait_rows(job: JobActivity) -> list[dict[str, Any]]:
    """Return why a job's native calls wait."""
    waits = list(job.waits)
    if job.is_native and (unexplained := job.waiting.count - sum(each.count for each in waits)) > 0:
        waits.append(WaitGroup(UNKNOWN, unexplained, None))
    now = int(time.time())
    rows = []
    for each in waits:
        reason = each.reason if each.reason in WAITS_AT_MACHINE else UNKNOWN
        seconds = each.bound if each.latest is None else each.latest
        rows.append(
            {
                "reason": reason,
                "count": each.count,
                "latest_start": None if seconds is None else now + seconds,
                "may_be_overtaken": each.latest is None,
                "why_unknown": WHY_UNKNOWN["endless"] if seconds is None and reason in FOR_ROOM else "",
                "text": WAITS_AT_MACHINE[reason],
            }
        )
    return rows


async def _member_key(access: ChainAccess, folder: Path | None) -> PrivateKey:
    if folder is not None:
        key = await asyncio.to_thread(read_account, folder)
        if await is_member(access, key.address):
            return key
    wallet = await asyncio.to_thread(open_wallet, create=False)
    if not await is_member(access, wallet.address):
        raise OperationError(f"only members see it, and a founder can run `noria network admit {wallet}`")
    return wallet.key
