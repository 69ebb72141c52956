"""Keeps a member from changing its release while it hosts a submitted script.

Such a script is a client whose release is that of its host. An update would start it again under a Noria for
which it was not submitted. Nothing else has to finish first:

- A script on another member sends its calls to the machines that still have its release.
- A miner's journal keeps detached calls and their results, and its folder keeps the files of ended scripts.
  Their owners collect them once they have the same release.
- Budgets, purses and deposits are on the chain, and return without a word from any miner or host.

Waiting has a price, because a node cannot start a jail once an installation has replaced its files.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccessError
from noria.operate.miner.local_miner import miner_at
from noria.operate.miner.owner import read_own_work
from noria.operate.network.group.folder import Member, command_for, load_member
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
    try:
        jobs = await read_own_work(miner_at(path))
    except (Error, OSError) as error:
        raise OperationError(
            f"it is unknown whether a submitted script runs ({error}), so nothing has changed: repeat the "
            f"command, or restart the node in any case with {command_for('down', path)} and "
            f"{command_for('up', path)}"
        ) from error
    if scripts := [f"job {job['job']}" for job in jobs if job["script"]]:
        raise ScriptsRun(
            f"the update must wait for the submitted script of {', and of '.join(scripts)}, so nothing has "
            "changed. End it with `noria job cancel` or `noria miner end-job`, which keep its files, and "
            "repeat the command. To let it finish, install the node's release again now, because the node "
            "needs those files to start calls"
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
