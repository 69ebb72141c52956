"""Changes the forks of one stopped node."""

from __future__ import annotations

from pathlib import Path

from noria.node.storage.data_dir import SPEC_FILE
from noria.operate.miner.folder import NODE
from noria.operate.network.upgrade.choosing import ScheduleChange, report_outcome, with_time, without_coming
from noria.operate.network.upgrade.stored import ConfirmResync, StoredChain
from noria.operate.reports import Report


def upgrade_folder(
    folder: Path, seconds: int | None, report: Report, confirm_resync: ConfirmResync
) -> ScheduleChange:
    """Schedule the forks at a time in a node's or a miner's folder. Without a time, cancel them."""
    chain = StoredChain(folder / NODE if (folder / NODE / SPEC_FILE).exists() else folder)
    if seconds is None:
        wanted = without_coming(chain.spec, chain.newest_seconds)
    else:
        wanted = with_time(chain.spec, chain.newest_seconds, {}, seconds)

    def confirm() -> None:
        confirm_resync(f"{chain.obstacle(wanted)}. Go on only if other nodes have used exactly this time")

    if wanted != chain.spec and chain.store(wanted, confirm):
        report("info", "The node's blocks and states are deleted. It syncs again at its next start.")
    report_outcome(chain.spec, wanted, report, cancel=seconds is None)
    if wanted != chain.spec:
        stored = chain.node.path / SPEC_FILE
        report("info", f"If the node starts with --spec, replace that file with a copy of {stored}.")
    return ScheduleChange(chain.spec, wanted)
