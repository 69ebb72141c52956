"""What `test_miner_node.py` shares with other tests."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

from noria.bindings.market.calls import open_directed_call
from noria.bindings.market.events import Opened, decode_event
from noria.bindings.sending import TransactionSender
from noria.bindings.typed_data import Domain, details_hash
from noria.execution.accounts import dev_accounts
from noria.execution.system_contracts import JOB_MARKET
from noria.jail.protocol.calls import PROGRAM
from noria.market.messages import NATIVE_DETAILS, Native, decode_answer, encode_message, native_digest
from noria.network.peers import PeerId
from noria.network.transport import Request
from noria.node.config_sources import load_config
from noria.node.full import FullNode
from noria.node.services.market import unlock_account
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from tests.client.runtime import python_runtime
from tests.market.miner.fake_chain import SESSION
from tests.market.miner.world import PROTOCOL, Requester
from tests.node.networks import make_quick_network
from tests.node.services.market_nodes import PRICE

USER = PrivateKey(dev_accounts()[0].private_key)


@asynccontextmanager
async def a_node(folder, **settings):
    """Start a consenting miner, and yield it with what a scripted requester needs of it."""
    python_runtime()
    network = await asyncio.to_thread(make_quick_network, folder / "net", 1)
    config, _ = load_config(network.config(network.nodes[0]), {}, {})
    async with FullNode(replace(config, native=True, **settings), "test") as node:

        async def ask(message, peer="boss"):
            request = Request(PROTOCOL, PeerId(peer), encode_message(message))
            return decode_answer(await node.market.answer(request))

        domain = Domain(node.access.chain_id, node.access.genesis_root)
        offer = Native(USER.sign(native_digest(domain.genesis_root, "boss")), "sh")
        yield node, SimpleNamespace(ask=ask, domain=domain, key=unlock_account(config)), offer


async def hire(node, miner):
    opening = open_directed_call(
        program_id=PROGRAM,
        details_hash=details_hash(NATIVE_DETAILS),
        session_key=SESSION.address,
        max_price=2 * PRICE,
        named=[miner.key.address],
        replicas=1,
        public=False,
        share=10 * NOR,
    )
    opened = await TransactionSender(node.access, USER).send_call(JOB_MARKET, opening, 10 * NOR)
    (job,) = [event.job for event in map(decode_event, opened.logs) if isinstance(event, Opened)]
    boss = Requester(miner, PROGRAM, job)
    await boss.hello(details=NATIVE_DETAILS)
    return boss
