"""The old withdrawals that a customer's replica has skipped, and what it may conclude without them.

Strangers can add millions, so a customer takes only its own from the child's nodes. Those can hide one. A
command therefore reads them all before it finds nothing, and otherwise says that it has not.
"""

from __future__ import annotations

from typing import Final

from noria.childchain.client.errors import StateUnknown
from noria.childchain.client.history.choice import NODE_OPTION
from noria.childchain.directory import nodes_of
from noria.childchain.parent_logs import Progress
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.store import store_errors
from noria.childchain.snapshots.account import fetch_account
from noria.childchain.snapshots.download import load_skipped
from noria.childchain.snapshots.sources import RpcPeers
from noria.network.state.errors import StateUnavailable
from noria.primitives.types import Address

ALL_OPTION: Final = "--all-withdrawals"


async def read_own(replica: Replica, account: Address) -> None:
    """Ask all nodes for an account's skipped withdrawals and letters, or raise `StateUnknown`."""
    if not replica.skipped_messages:
        return
    peers = await _peers(replica)
    async with replica.syncing:
        with store_errors(replica.history.path):
            if await fetch_account(replica, peers, account):
                return
    raise _unknown(replica, peers)


async def read_all(replica: Replica, progress: Progress) -> bool:
    """Download the skipped withdrawals and letters, and return whether there were any.

    Raises `StateUnknown` if no node delivers them. The next call continues.
    """
    if not (skipped := replica.skipped_messages):
        return False
    progress(f"loading {len(skipped):,} old withdrawals, so that no node can hide one")
    peers = await _peers(replica)
    try:
        await load_skipped(replica, peers, progress)
    except StateUnavailable as error:
        raise _unknown(replica, peers) from error
    return True


def describe_skipped(count: int, status_command: str) -> str:
    """Say what a result can miss, and which command removes the doubt."""
    return (
        f"a node could have hidden one of the account's among {count:,} old withdrawals that this machine "
        f"has not read: {status_command} reads them all"
    )


async def _peers(replica: Replica) -> RpcPeers:
    directory = replica.kept.directory
    return RpcPeers([] if directory is None else await nodes_of(directory, replica.access, replica.child))


def _unknown(replica: Replica, peers: RpcPeers) -> StateUnknown:
    other_way = "" if replica.is_kept else " or --no-skip-history (skip_history=False)"
    return StateUnknown(
        f"{len(replica.skipped_messages):,} old withdrawals of child {replica.child} are unknown, because no "
        f"node has delivered them ({peers.describe_problems()}): try again, or add {NODE_OPTION}{other_way}"
    )
