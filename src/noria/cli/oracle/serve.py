"""``noria oracle serve``: signs the values of a firm's own API until it is stopped."""

from __future__ import annotations

import asyncio
import signal
import time
from contextlib import suppress
from dataclasses import astuple
from typing import Annotated, Final

import typer

from noria.cli.oracle.descriptions import describe_terms
from noria.cli.oracle.feed_options import (
    REVERTS,
    Timing,
    TitleOption,
    feed_terms,
    own_title,
    read_feed_source,
)
from noria.cli.oracle.source_options import ArgOption, CheckOptions, fetch_settings, parse_arg_options
from noria.cli.oracle.trial import check_source
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import NodeOption
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import note
from noria.cli.shared.paid_chain import name_chain
from noria.client.providers.local_network import NoNode, find_networks
from noria.client.providers.network_access import open_access
from noria.client.providers.rpc_access import RpcAccess
from noria.node.logs import configure_logging
from noria.oracle.client.account import OracleAccount
from noria.oracle.client.names import feeds_called, find_feed
from noria.oracle.client.serving import FeedSigner
from noria.oracle.fetching.fetcher import Fetcher
from noria.oracle.hub.views import read_feed
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.oracle.terms import FeedDefinition
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.types import ZERO_HASH

EXAMPLES: Final = examples(
    "noria oracle serve price.json", "noria oracle serve price.json --arg pair=ETH-USD --title ETH-USD"
)
NODE_WAIT_SECONDS: Final = 600
NODE_RETRY_SECONDS: Final = 1


@with_groups
def serve(
    *,
    file: Annotated[str, typer.Argument(help="The source. It stays on this machine.", metavar="FILE")],
    feed: Annotated[
        str | None, typer.Option(help="Serve this existing feed, on its terms.", metavar="ADDRESS")
    ] = None,
    arg: ArgOption = None,
    title: TitleOption = None,
    timing: Timing,
    accept_old_pages: Annotated[
        bool,
        typer.Option("--accept-old-pages", help="Sign pages that say they are old, such as daily rates."),
    ] = False,
    accept_zero: Annotated[
        bool, typer.Option("--accept-zero", help="Sign the value 0, for data such as rainfall.")
    ] = False,
    checks: CheckOptions,
    keys: KeyOptions,
    node: NodeOption = None,
) -> None:
    """Read your own API, sign its values and post the reports that are due.

    The first run opens the feed. The same command with the same key continues it. URLs, headers and
    arguments never reach the chain. Every reading gets the checks of `try`.
    """
    source = read_feed_source(file)
    args = parse_arg_options(arg)
    source.urls(args, int(time.time()))  # Unlike an outage, a wrong argument does not pass with time.
    if feed is not None and any((title, *astuple(timing))):
        raise BadArgument("a feed's title and terms cannot change: with --feed, leave them out")
    label = own_title(source, args, title) if feed is None else b""
    terms = feed_terms(source.decimals, timing)
    key = keys.key(create=feed is None)

    async def prepare(account: OracleAccount) -> FeedDefinition:
        if feed is None:
            definition = FeedDefinition(ZERO_HASH, label, terms, (key.address,))
        else:
            definition = (await find_feed(account.access, feed, key.address)).definition
        await account.check_signer(definition)
        if definition.terms.decimals != source.decimals:
            raise OperationError(
                f"the feed has {definition.terms.decimals} decimals, and {file} has {source.decimals}: "
                "correct the file"
            )
        if await read_feed(account.access, definition.address) is None:
            await _refuse_second_feed(account, definition)
            await asyncio.to_thread(
                check_source,
                source,
                args,
                checks,
                trusted=True,
                accepts_old_pages=accept_old_pages,
                accepts_zero=accept_zero,
            )
            _log(f"note: {REVERTS}")
            await account.open(definition)
        return definition

    async def run(sandbox: FunctionSandbox) -> None:
        task = asyncio.current_task()
        assert task is not None
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, task.cancel)
        async with (
            Fetcher(fetch_settings(checks, trusted=True)) as fetcher,
            await _await_node(node) as access,
        ):
            await name_chain(node, access.url, access.facts)
            account = OracleAccount(access, key, _log)
            definition = await prepare(account)
            print(checksum_address(definition.address), flush=True)
            _log(f"signing as {checksum_address(key.address)}: {describe_terms(definition.terms)}")
            await FeedSigner(
                account,
                definition,
                source,
                args,
                fetcher.fetch,
                sandbox,
                accepts_old_pages=accept_old_pages,
                accepts_zero=accept_zero,
                force=checks.force,
            ).run()

    configure_logging("warning")
    with FunctionSandbox(install=True) as sandbox, suppress(asyncio.CancelledError):
        asyncio.run(run(sandbox))
    _log("stopped: reads of the feed revert once its last report is too old")


async def _await_node(node: str | None) -> RpcAccess:
    """Connect, with patience: after a reboot, the signer may start before its node."""
    find_networks(node)  # A malformed address fails at once.
    deadline = None
    while True:
        try:
            return await open_access(node, _log)
        except NoNode as error:
            if deadline is None:
                deadline = time.monotonic() + NODE_WAIT_SECONDS
                _log(f"waiting up to {NODE_WAIT_SECONDS} s, because {error}")
            elif time.monotonic() > deadline:
                raise
        await asyncio.sleep(NODE_RETRY_SECONDS)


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


def _log(message: str) -> None:
    note(f"{time.strftime('%Y-%m-%d %H:%M:%S')} {message}")
