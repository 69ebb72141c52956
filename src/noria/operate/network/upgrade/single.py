"""Changes the forks of one stopped node."""

from __future__ import annotations

from pathlib import Path

from noria.network.joining.file_sources import FILE_NAME, read_stored
from noria.node.public_network import listed_spec
from noria.node.storage.data_dir import SPEC_FILE
from noria.node.storage.stored_chain import StoredChain
from noria.operate.miner.folder import NODE
from noria.operate.network.upgrade.choosing import ScheduleChange, report_outcome, with_time, without_coming
from noria.operate.network.upgrade.stored import ConfirmResync
from noria.operate.reports import Report
from noria.primitives.errors import BadArgument, OperationError


def upgrade_folder(
    folder: Path, seconds: int | None, report: Report, confirm_resync: ConfirmResync
) -> ScheduleChange:
    """Schedule the forks at a time in a node's or a miner's folder. Without a time, cancel them."""
    if follows_file(folder):
        raise BadArgument("this node takes its forks from the network file: pass neither --at nor --cancel")
    chain = StoredChain(_node_path(folder))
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


def follows_file(folder: Path) -> bool:
    """Return whether the node in a folder follows a public network's file."""
    return (_node_path(folder) / FILE_NAME).exists()


def upgrade_to_file(folder: Path, report: Report, confirm_resync: ConfirmResync) -> ScheduleChange:
    """Store the schedule of a node's network file. Unlike the node's start, this can delete blocks."""
    chain = StoredChain(_node_path(folder))
    file = read_stored(chain.node.path / FILE_NAME, chain.genesis_root)
    if file is None:
        raise OperationError(f"{chain.node.path / FILE_NAME} is damaged: start the node, which replaces it")
    if file.unsupported is not None:
        raise OperationError(
            f"this Noria lacks {file.unsupported}: install the version that the founders name"
        )
    wanted = listed_spec(chain.spec, file)
    if wanted != chain.spec and chain.store(wanted, lambda: confirm_resync(chain.obstacle(wanted))):
        report("info", "The node's blocks and states are deleted. It syncs again at its next start.")
    report("info", f"The node has the upgrades of {wanted.name}'s network file, serial {file.serial}.")
    return ScheduleChange(chain.spec, wanted)


def _node_path(folder: Path) -> Path:
    return folder / NODE if (folder / NODE / SPEC_FILE).exists() else folder
