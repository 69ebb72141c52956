"""The steps of `noria chain upgrade` for one stopped node."""

from __future__ import annotations

from pathlib import Path

from noria.cli.network.output import say
from noria.node.storage.data_dir import SPEC_FILE
from noria.operate.miner.folder import NODE
from noria.operate.network.upgrade.choosing import outcome, with_time, without_coming
from noria.operate.network.upgrade.stored import StoredChain, confirm_resync


def upgrade_folder(folder: Path, seconds: int | None, *, is_sure: bool) -> None:
    """Schedule the forks at a time in a node's or a miner's folder. Without a time, cancel them."""
    chain = StoredChain(folder / NODE if (folder / NODE / SPEC_FILE).exists() else folder)
    if seconds is None:
        wanted = without_coming(chain.spec, chain.newest_seconds)
    else:
        wanted = with_time(chain.spec, chain.newest_seconds, {}, seconds)

    def confirm() -> None:
        if not is_sure:
            confirm_resync(f"{chain.obstacle(wanted)}. Go on only if other nodes have used exactly this time")

    if wanted != chain.spec and chain.store(wanted, confirm):
        say("The node's blocks and states are deleted. It syncs again at its next start.")
    say(outcome(chain.spec, wanted, cancel=seconds is None))
    if wanted != chain.spec:
        say(
            f"If the node starts with --spec, replace that file with a copy of {chain.node.path / SPEC_FILE}."
        )
