"""Who runs what on a group's machines, as rows for the output."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from noria.bindings.access import ChainAccess
from noria.bindings.members import is_member
from noria.client.machines.asking import NAMES_SECONDS, ask_machines
from noria.client.machines.known import GroupNames
from noria.client.wallet import open_wallet
from noria.market.messages import (
    JobActivity,
)
from noria.market.requester.errors import plain_text
from noria.operate.miner.folder import read_account
from noria.operate.network.group.folder import own_names
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import OperationError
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
    rows = []
    for miner, answer in answers.items():
        row: dict[str, Any] = {"miner": checksum_address(miner), "name": names.machine(miner)}
        if isinstance(answer, str):
            row |= {"cores": None, "rest": None, "jobs": None, "problem": answer}
        else:
            jobs = job_rows(answer.jobs, names.people)
            row |= {"cores": answer.cores, "rest": plain_text(answer.rest), "jobs": jobs, "problem": None}
        rows.append(row)
    return rows


async def read_names(access: ChainAccess, key: PrivateKey, folder: Path) -> dict[bytes, str]:
    """Return the names of a group's accounts. The own node may answer too late, so `folder` is read too."""
    answers = await ask_machines(access, key, NAMES_SECONDS)
    names = GroupNames(access.genesis_root, answers)
    found: dict[bytes, str] = {miner: names.machine(miner) for miner in answers}
    found.update(names.people)
    found.update(own_names(folder).items())
    return found


def job_rows(jobs: Sequence[JobActivity], people: Mapping[bytes, str]) -> list[dict[str, Any]]:
    """Return jobs for the output, ordered by person. A name holds only printable characters."""
    rows: list[dict[str, Any]] = [
        {
            "job": each.job,
            "account": checksum_address(Address(each.account)),
            "name": one_line(people.get(each.account, "")),
            "native": each.is_native,
            "running": msgspec.to_builtins(each.running),
            "waiting": msgspec.to_builtins(each.waiting),
        }
        for each in jobs
    ]
    return sorted(rows, key=lambda row: (row["name"], row["account"], row["job"]))


async def _member_key(access: ChainAccess, folder: Path | None) -> PrivateKey:
    if folder is not None:
        key = await asyncio.to_thread(read_account, folder)
        if await is_member(access, key.address):
            return key
    wallet = await asyncio.to_thread(open_wallet, create=False)
    if not await is_member(access, wallet.address):
        raise OperationError(f"only members see it, and a founder can run `noria network admit {wallet}`")
    return wallet.key
