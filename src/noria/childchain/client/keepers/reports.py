"""Asks all nodes of a kept child whether they hold its state, and whether they know a false batch.

The first answer is not enough, because it is usually the operator's. A node proves that it has the state, but
nothing proves who runs it: a keeper's URL may lead to the operator.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccessError, ParentAccess
from noria.childchain.client.keepers.directory import RpcDirectory
from noria.childchain.client.light.proofs import prove_code
from noria.childchain.client.names import KnownChild
from noria.childchain.client.session import final_child
from noria.childchain.directory import NodeStanding
from noria.childchain.genesis import child_chain_id
from noria.childchain.hub.keepers import Roster
from noria.childchain.hub.views import ChildState
from noria.childchain.snapshots.sources import ChildRpc
from noria.primitives.addresses import checksum_address
from noria.primitives.text import one_line
from noria.primitives.types import ZERO_ADDRESS, Address

ANSWER_SECONDS: Final = 15.0
"""Each node's time, and so the most by which a silent one delays a command."""
CATCH_UP_SECONDS: Final = 5.0
"""How long a keeper is asked again. An honest one needs a few seconds to check a batch that is new."""
RETRY_SECONDS: Final = 0.5
PROBLEM_CHARACTERS: Final = 300
"""A problem can quote a stranger's node."""


@dataclass(frozen=True, slots=True)
class KeeperReport:
    """What one node of a kept child has answered.

    Attributes
    ----------
    keeper
        The keeper whose URL it is, or None for another node that the user knows.
    problem
        None if it has proven the state after the last batch, and knows no false batch.
    reports_fault
        Whether it says that a batch is false.
    """

    url: str
    keeper: Address | None
    problem: str | None
    reports_fault: bool = False

    @property
    def name(self) -> str:
        """How messages name the node."""
        return self.url if self.keeper is None else f"the keeper {checksum_address(self.keeper)}"


async def ask_keepers(
    access: ParentAccess, child: KnownChild, roster: Roster, urls: Sequence[str], *, is_trusted: bool = False
) -> tuple[KeeperReport, ...]:
    """Ask the keepers and the user's `urls` at once. The keepers' reports come first, in the roster's order.

    Unless the roster `is_trusted`, its private addresses are not dialled.
    """
    state = await final_child(access, child)
    chain_id = child_chain_id(access.chain_id, child.number)
    owners: dict[str, Address | None] = {}
    for keeper in roster.keepers:
        owners.setdefault(keeper.url, keeper.address)
    for url in urls:
        owners.setdefault(url, None)
    async with RpcDirectory(urls) as directory:
        nodes = {url: directory.named(url, is_trusted=is_trusted) for url in owners}
        asking = (_ask(nodes[url], owner, chain_id, state) for url, owner in owners.items())
        answers = dict(zip(owners, await asyncio.gather(*asking), strict=True))
    reports = []
    for keeper in roster.keepers:
        if not keeper.url:
            reports.append(KeeperReport("", keeper.address, "it cannot be asked"))
        elif owners[keeper.url] != keeper.address:
            reports.append(KeeperReport(keeper.url, keeper.address, "it has another keeper's URL"))
        else:
            reports.append(answers[keeper.url])
    return (*reports, *(each for each in answers.values() if each.keeper is None))


def count_holders(reports: Sequence[KeeperReport]) -> int:
    """Return how many keepers have the present state, and know no false batch."""
    return sum(each.keeper is not None and each.problem is None for each in reports)


def too_few_holders(roster: Roster, reports: Sequence[KeeperReport]) -> str | None:
    """Return a warning unless the keepers that have answered include a signer of every possible batch."""
    count = len(roster.keepers)
    if (holders := count_holders(reports)) > count - roster.need:
        return None
    problems = "; ".join(f"{each.name}: {each.problem}" for each in reports if each.keeper and each.problem)
    return (
        f"only {holders} of the {count} keepers confirm the child's state, so a false batch may go "
        f"unnoticed, and all money is lost if the remaining copies are ({problems})"
    )


async def _ask(node: ChildRpc, keeper: Address | None, chain_id: int, state: ChildState) -> KeeperReport:
    if not isinstance(node, RpcAccess):
        return KeeperReport(node.url, keeper, "its URL is malformed")
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            await node.start()
            if node.chain_id != chain_id:
                raise ChainAccessError(f"it serves chain {node.chain_id}, not {chain_id}")
            standing = await _standing_after(node, state.last)
            if standing.fault is not None:
                return KeeperReport(node.url, keeper, "it reports a false batch", reports_fault=True)
            if standing.safe < state.last:
                raise ChainAccessError(f"it has not accepted all {state.batches} batches")
            if keeper is not None and standing.role != "keeper":
                raise ChainAccessError("the node at its URL does not run with --keep")
            await prove_code(node, state, ZERO_ADDRESS)
            return KeeperReport(node.url, keeper, None)
    except TimeoutError:
        return KeeperReport(node.url, keeper, "it does not answer in time")
    except ChainAccessError as error:
        return KeeperReport(node.url, keeper, one_line(str(error))[:PROBLEM_CHARACTERS])


async def _standing_after(node: RpcAccess, block: int) -> NodeStanding:
    """Return a node's answer once it has judged all blocks up to this one, or has had its time for that."""
    ends = time.monotonic() + CATCH_UP_SECONDS
    while True:
        standing: NodeStanding = await node.ask("noria_child", kind=NodeStanding)
        if standing.fault is not None or standing.safe >= block or time.monotonic() >= ends:
            return standing
        await asyncio.sleep(RETRY_SECONDS)
