"""Keeps a member from changing its release while a submitted script of the old release runs in its group.

Such a script is a client whose release is that of its host. An update of the host would start it again under
a Noria for which it was not submitted. An update of any other member would cut it off from the calls that it
has there. Nothing else has to finish first:

- A miner's journal keeps detached calls and their results, and its folder keeps the files of ended scripts.
  Their owners collect them once they have the same release.
- Budgets, purses and deposits are on the chain, and return without a word from any miner or host.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.account.machines.asking import ask_machines
from noria.account.machines.known import GroupNames
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccessError
from noria.market.requester.machine_names import machine_name
from noria.operate.miner.folder import read_account
from noria.operate.network.group.folder import Member, command_for, load_member
from noria.operate.network.group.releases import read_updated_members
from noria.primitives.errors import Error, OperationError
from noria.primitives.releases import release_of, release_problem

FIRST_RELEASE: Final = (0, 8)
"""Earlier nodes run no submitted scripts, and cannot be asked about them."""


class ScriptsRun(OperationError):
    """A submitted script must end before this machine changes its release. Nothing has changed."""


async def refuse_while_scripts_run(path: Path) -> None:
    """Raise `OperationError` if a restart would change the running node's release under a script.

    `path` belongs to any miner. Only the members of a group have scripts.
    """
    if (member := load_member(path)) is None or member.is_public or not await _changes_release(member):
        return
    by_force = f"{command_for('down', path)} and {command_for('up', path)}"
    try:
        scripts = await _scripts_of_old_release(path, member)
    except Error as error:
        raise OperationError(
            f"it is unknown whether a submitted script runs ({error}), so nothing has changed: repeat the "
            f"command, or restart the node in any case with {by_force}"
        ) from error
    if scripts:
        raise ScriptsRun(
            f"the update must wait for the submitted script of {', and of '.join(scripts)}, so nothing has "
            "changed. Repeat the command when it has ended. Its owner can end it with `noria job cancel`, "
            "and its host with `noria miner end-job`; its files can be collected afterwards"
        )


async def _changes_release(member: Member) -> bool:
    """Return whether the running node is known to have another release, and one that knows scripts.

    A restart is the remedy for a node that does not answer, and the caller warns of its unknown work.
    """
    with suppress(ChainAccessError):
        async with RpcAccess(member.url) as access:
            version = await access.ask("web3_clientVersion", kind=str)
        return bool(release_problem(version)) and (release_of(version) or (0, 0)) >= FIRST_RELEASE
    return False


async def _scripts_of_old_release(folder: Path, member: Member) -> list[str]:
    """Name the job and the host of each script whose host has not been updated."""
    async with RpcAccess(member.url) as access:
        key = read_account(folder)
        answers = await ask_machines(access, key)
        updated = await read_updated_members(access)
        GroupNames(access.genesis_root, answers)  # `machine_name` then knows the machines.
    # The others may be switched off for weeks, so only this machine's own answer is required.
    if isinstance(own := answers.get(key.address), str):
        raise OperationError(f"this machine's node was asked, but {own}")
    return [
        f"job {job.job} on {machine_name(miner)}"
        for miner, answer in answers.items()
        if miner not in updated and not isinstance(answer, str)
        for job in answer.jobs
        if job.script
    ]
