"""``noria miner end-job``."""

from __future__ import annotations

from typing import Annotated

import typer

from noria.cli.mining.account import ConfigOption, DirOption, MinerChoice
from noria.cli.network.activity import work_lines
from noria.cli.network.detached_work import after_ending
from noria.cli.shared.command import command
from noria.cli.shared.output import CliOutput
from noria.operate.miner.folder import known_folders, sole_folder
from noria.operate.miner.local_miner import LocalMiner
from noria.primitives.errors import BadArgument

app = typer.Typer()


@command(
    app,
    "end-job",
    examples=["noria miner end-job 12", "noria miner end-job 12 --reason 'I need the GPU until noon'"],
    interrupted="the job's calls may have ended: `noria status` lists the work",
)
async def end_job(
    number: Annotated[int, typer.Argument(min=1, max=2**53, help="The job's number in `noria status`.")],
    reason: Annotated[str, typer.Option(help="Your words for the job's requester.", show_default=False)] = "",
    folder: DirOption = None,
    config: ConfigOption = None,
) -> CliOutput:
    """End anybody's job on this machine, and take no more of its calls.

    The ended calls cost nothing. Their requester gets your reason, and the job goes on with its other miners.
    The calls of a detached job start elsewhere only when their requester returns.
    """
    from noria.operate.miner import owner

    if not (folder or config or known_folders()):
        raise BadArgument(
            "found no miner on this machine: run this on the machine that runs the calls, or pass --dir or "
            f"--config. To end a job of your own everywhere, run `noria job cancel {number}`"
        )
    miner = MinerChoice(folder, config).named() or LocalMiner(sole_folder(None))
    miner.account()  # A folder without a miner must not pass for a node that is silent.
    ended = await owner.end_job(miner, number, reason)
    outcome = "This work has ended:" if ended else "It had none here."
    lines = [f"This machine takes no more work of job {number}. {outcome}"]
    lines += [f"  {line}" for line in work_lines(ended)]
    lines += after_ending(ended)
    return CliOutput("\n".join(lines), {"job": number, "ended": ended})
