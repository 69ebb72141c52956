"""Selects a group's network for this user's jobs and wallet."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from typing import Final

from noria.cli.errors import CommandError
from noria.cli.formatting import count_of, short_amount
from noria.cli.group.folder import Member
from noria.cli.group.output import Progress, say, warn
from noria.cli.quotes import ASKED_MAX, read_offers
from noria.client.light.access import LightAccess
from noria.client.light.folder import save_folder
from noria.client.light.nodes import NodesTooOld
from noria.client.rpc_access import RpcAccess
from noria.client.saved_network import GroupNetwork, SavedNetworkError, load_network, save_network
from noria.client.wallet import FAUCET_WEI, faucet, open_wallet
from noria.node.group.errors import GroupError, NoAnswer
from noria.node.group.invitation import GroupKeys, Invitation
from noria.node.group.inviter import Inviter
from noria.primitives.addresses import checksum_address
from noria.primitives.types import Wei

RETRY_SECONDS: Final = 1.0
HANDOVER_TRIES: Final = 30
"""Attempts to reach a machine between the end of its lobby and the start of its node."""


def select_own_network(member: Member, genesis_root: bytes, others: Sequence[str] = ()) -> None:
    """Make this user's clients use the member's own node first."""
    invitation = Invitation("127.0.0.1", member.rpc_port, member.code)
    with suppress(GroupError):
        invitation = member.invitation()
    _save(member.name, genesis_root, [member.url, *others], invitation, GroupKeys(member.code))


async def use_network(invitation: Invitation, wait_seconds: float) -> None:
    """Save a group's folder, fill the wallet from its fund, and report the miners that answer."""
    keys = GroupKeys(invitation.code)
    inviter = await _started(invitation, keys, wait_seconds)
    name, running = inviter.welcome.group, inviter.welcome.running
    assert running is not None
    spec, peers = inviter.running_chain()
    for problem in filter(None, (inviter.clock_problem(), inviter.version_problem())):
        warn(problem)
    await inviter.check_peer_port()
    url, wallet = f"http://{inviter.host}:{invitation.port}", open_wallet()
    folder = save_folder(spec, peers)
    async with RpcAccess(url) as rpc, AsyncExitStack() as stack:
        light = None
        try:
            light = await stack.enter_async_context(await LightAccess.open(folder, warn))
        except NodesTooOld:
            warn("the group's nodes cannot prove answers, so jobs trust them: upgrade them and repeat this")
        access = light or rpc
        if (balance := await access.balance(wallet.address)) < FAUCET_WEI // 2:
            Progress()("the group's fund is filling your wallet")
            await faucet(access, wallet.address, Wei(FAUCET_WEI - balance), fund_key=keys.fund.secret)
            balance = FAUCET_WEI
        offers = (await read_offers(access))[:ASKED_MAX]
        nodes = await rpc.ask("noria_nodes", kind=list[str])
    _save(name, running.genesis_root, [url, *nodes], invitation, keys, light.url if light else "")
    for offer in offers:
        if offer.quote is None:
            warn(f"miner {checksum_address(offer.terms.miner)} does not answer: {offer.problem}")
    cores = [offer.quote.workers for offer in offers if offer.quote is not None]
    say(
        f"{name}: {count_of(len(cores), 'miner')} answer{'s' * (len(cores) == 1)}, "
        f"{count_of(sum(cores), 'core')}. Your wallet contains {short_amount(balance)}."
    )


async def _started(invitation: Invitation, keys: GroupKeys, wait_seconds: float) -> Inviter:
    """Greet the inviting machine, and wait if its lobby is still open."""
    loop, progress, tries = asyncio.get_running_loop(), Progress(), 0
    end = loop.time() + wait_seconds
    while loop.time() < end:
        try:
            async with Inviter(invitation, keys) as inviter:
                if inviter.welcome.running is not None:
                    return inviter
            progress(f"waiting until {inviter} starts {inviter.welcome.group}")
            tries = HANDOVER_TRIES
        except NoAnswer:
            if not tries:
                raise
            tries -= 1
        await asyncio.sleep(RETRY_SECONDS)
    raise CommandError(
        f"{invitation.host} (port {invitation.port}) has not started the network within {wait_seconds:g} s: "
        "run this command again when it has"
    )


def _save(
    name: str, root: bytes, nodes: list[str], invitation: Invitation, keys: GroupKeys, folder: str = ""
) -> None:
    with suppress(SavedNetworkError):
        if (before := load_network()) is not None and before.genesis_root == root:
            nodes = [*nodes, *before.nodes]
    urls = tuple(dict.fromkeys(nodes))
    save_network(GroupNetwork(name, root, urls, invitation.line, keys.fund.secret, folder))
