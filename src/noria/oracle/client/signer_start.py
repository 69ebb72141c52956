"""What a firm's signer does before its first reading: it waits for its node, and checks its feed."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Final

from noria.account.providers.local_network import NoNode, find_networks
from noria.account.providers.network_access import open_access
from noria.account.providers.rpc_access import RpcAccess
from noria.oracle.client.account import OracleAccount
from noria.oracle.client.names import feeds_called, find_feed
from noria.oracle.descriptions import REVERTS, describe_terms
from noria.oracle.hub.views import read_feed
from noria.oracle.sources.document import SourceDocument
from noria.oracle.terms import FeedDefinition
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import OperationError

NODE_WAIT_SECONDS: Final = 600
NODE_RETRY_SECONDS: Final = 1


async def await_node(node: str | None, report: Callable[[str], None]) -> RpcAccess:
    """Connect, with patience: after a reboot, the signer may start before its node."""
    find_networks(node)  # A malformed address fails at once.
    deadline = None
    while True:
        try:
            return await open_access(node, report)
        except NoNode as error:
            if deadline is None:
                deadline = time.monotonic() + NODE_WAIT_SECONDS
                report(f"waiting up to {NODE_WAIT_SECONDS} s, because {error}")
            elif time.monotonic() > deadline:
                raise
        await asyncio.sleep(NODE_RETRY_SECONDS)


async def prepare_feed(
    account: OracleAccount,
    feed: FeedDefinition | str,
    source: SourceDocument,
    file: str,
    try_source: Callable[[], Awaitable[object]],
) -> FeedDefinition:
    """Check that the account can sign the source's values for a feed, and open the feed if it is new.

    Parameters
    ----------
    feed
        A definition, or an existing feed's address or title.
    file
        The source's name in errors.
    try_source
        Runs only before a feed is opened, and prevents that by raising an error.
    """
    if isinstance(feed, str):
        definition = (await find_feed(account.access, feed, account.address)).definition
    else:
        definition = feed
    await account.check_signer(definition)
    if definition.terms.decimals != source.decimals:
        raise OperationError(
            f"the feed has {definition.terms.decimals} decimals, and {file} has {source.decimals}: "
            "correct the file"
        )
    if await read_feed(account.access, definition.address) is None:
        await _refuse_second_feed(account, definition)
        await try_source()
        account.report(f"note: {REVERTS}")
        await account.open(definition)
    return definition


async def _refuse_second_feed(account: OracleAccount, definition: FeedDefinition) -> None:
    """Keep a changed option from abandoning the feed that contracts read.

    The other feed is not adopted either, because a stranger may have opened it and chosen its terms.
    """
    if others := await feeds_called(account.access, definition.args.decode(), account.address):
        other = max(others, key=lambda each: each.latest.time if each.latest else 0)
        raise OperationError(
            f"a feed with this title and signer has other terms ({describe_terms(other.terms)}): continue it "
            f"with --feed {checksum_address(other.address)}, or open a second one with `noria oracle feed`"
        )
