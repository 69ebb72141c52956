"""``noria miner resume-signing``: the owner's word that a held miner may sign."""

from __future__ import annotations

from typing import Annotated, Final

import typer

from noria.chain.validator.own_offence import OwnOffence
from noria.chain.validator.owner_word import give_word
from noria.cli.mining.account import ConfigOption, DirOption, MinerChoice
from noria.cli.shared.command import command
from noria.cli.shared.confirmation import confirm
from noria.cli.shared.output import CliOutput
from noria.operate.miner.folder import sole_folder
from noria.operate.miner.local_miner import LocalMiner

app = typer.Typer()

_AFTER_ABSENCE: Final = "Is this the miner's latest state, and not a restored backup or snapshot?"
_AFTER_OFFENCE: Final = "Is every other copy of this miner off for good, and is the clock right?"


@command(app, "resume-signing", examples=["noria miner resume-signing"])
async def resume_signing(
    folder: DirOption = None,
    config: ConfigOption = None,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask.")] = False,
) -> CliOutput:
    """Let a running miner sign although it cannot tell that this is safe.

    Use it only if the miner's status names it, as for the last miner of a halted chain. After a restore from
    a backup, or beside a second copy, it can cost the whole bond.
    """
    miner = MinerChoice(folder, config).named() or LocalMiner(sole_folder(None))
    journal = miner.node.journal
    is_offence = OwnOffence(journal).stops_signing
    question = _AFTER_OFFENCE if is_offence else _AFTER_ABSENCE
    await confirm(f"A wrong yes can cost the whole bond. {question}", yes)
    await give_word(journal)
    if is_offence:
        return CliOutput("the conflict no longer keeps this miner from signing", {"lifted": "offence"})
    return CliOutput("this miner no longer waits for the other miners", {"lifted": "absence"})
