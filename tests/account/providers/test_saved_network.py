"""The saved network: its file, its precedence and its fund."""

import asyncio
import json
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from noria.account.providers.local_network import NoNode, find_nodes, miner_pointer_file
from noria.account.providers.node_url import DEFAULT_URL
from noria.account.providers.saved_network import (
    GroupNetwork,
    PublicNetwork,
    SavedNetworkError,
    forget_network,
    load_network,
    network_file,
    save_network,
    save_nodes,
)
from noria.account.wallet import NoFaucet, faucet
from noria.bindings.sending import send_transaction
from noria.execution.accounts import dev_accounts
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, Address
from tests.market.chains import FakeChain
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.usefixtures("new_user")

GROUP = GroupNetwork(
    "uni", FakeChain.genesis_root, ("http://10.77.0.11:8545",), "10.77.0.11/secret", b"k" * 32
)
FUND = PrivateKey(GROUP.fund_key)
RECEIVERS = [Address(bytes([number]) * 20) for number in range(1, 7)]


def test_the_network_is_saved_privately_until_it_is_forgotten() -> None:
    save_network(GROUP)
    assert load_network() == GROUP
    assert network_file().stat().st_mode & 0o077 == 0
    assert "secret" not in repr(GROUP)
    assert "kkk" not in repr(GROUP)
    forget_network()
    save_nodes(GROUP.genesis_root, GROUP.nodes)
    assert load_network() is None


@pytest.mark.parametrize("urls", [(), ("https://rpc.example.org",)])
def test_a_public_network_saves_its_nodes_only_once(urls) -> None:
    public = PublicNetwork("https://example.org/network.json", urls, "mailto:coins@example.org")
    save_network(GroupNetwork("open-1", GROUP.genesis_root, (), "", b"", "/folder", public=public))
    assert load_network().public == public
    assert find_nodes() == list(urls)
    assert json.loads(network_file().read_bytes())["nodes"] == []


def test_neither_a_late_refresh_nor_an_invalid_network_replaces_the_choice() -> None:
    save_network(GROUP)
    save_nodes(b"x" * 32, ["http://10.77.0.99:8545"])
    with pytest.raises(SavedNetworkError, match="1 to 32 nodes"):
        save_network(replace(GROUP, nodes=()))
    assert load_network() == GROUP


@settings(max_examples=50, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.integers(0, 220), st.binary(max_size=8))
def test_a_damaged_file_never_selects_a_local_network(position: int, damage: bytes) -> None:
    save_network(GROUP)
    data = network_file().read_bytes()
    network_file().write_bytes(data[:position] + damage + data[position + 1 :])
    with suppress(NoNode):
        assert DEFAULT_URL not in find_nodes()


def test_the_order_is_named_then_saved_then_local(tmp_path: Path) -> None:
    save_network(GROUP)
    miner_pointer_file().write_text(f"{tmp_path}\n")
    (tmp_path / "node").mkdir()
    (tmp_path / "node" / "address.json").write_text('{"rpc": "http://127.0.0.1:4001"}')
    assert find_nodes("http://named:2") == ["http://named:2"]
    assert find_nodes(str(tmp_path)) == ["http://127.0.0.1:4001"]
    assert find_nodes() == list(GROUP.nodes)
    forget_network()
    assert find_nodes() == ["http://127.0.0.1:4001", DEFAULT_URL]


async def mine_until(chain: FakeChain, work: asyncio.Future[Any]) -> None:
    while not work.done():
        await asyncio.sleep(1)
        await chain.mine()
    await work


@pytest.mark.parametrize(
    ("root", "key", "payer"),
    [
        (GROUP.genesis_root, None, FUND.address),
        (GROUP.genesis_root, b"o" * 32, PrivateKey(b"o" * 32).address),
        (b"x" * 32, None, dev_accounts()[0].address),
    ],
    ids=["saved", "given", "another chain"],
)
def test_which_account_pays(root: bytes, key: bytes | None, payer: Address) -> None:
    async def scenario() -> None:
        chain = FakeChain()
        await mine_until(chain, asyncio.create_task(faucet(chain, RECEIVERS[0], fund_key=key)))
        assert {each.sender for each in chain.sent} == {payer}

    save_network(replace(GROUP, genesis_root=root))
    run_virtually(scenario())


async def test_an_empty_fund_is_named() -> None:
    with pytest.raises(NoFaucet, match="the group's fund has 3 NOR"):
        await faucet(FakeChain(balance_wei=3 * NOR), RECEIVERS[0], fund_key=GROUP.fund_key)


def test_machines_that_take_the_same_nonce_are_each_paid_once() -> None:
    async def scenario() -> None:
        chain, payments = FakeChain(), []
        for receiver in RECEIVERS:
            # Each machine's node has not seen the other payments yet.
            chain.waiting.clear()
            payments.append(asyncio.create_task(faucet(chain, receiver, fund_key=GROUP.fund_key)))
            await chain.until_sent(len(payments))
        assert {each.nonce for each in chain.sent} == {0}
        await mine_until(chain, asyncio.gather(*payments))
        assert sorted(each.to or b"" for block in chain.blocks for each in block) == RECEIVERS

    run_virtually(scenario())


def test_a_displaced_payment_that_wins_after_all_is_not_repeated() -> None:
    async def scenario() -> None:
        chain = FakeChain()
        payment = asyncio.create_task(faucet(chain, RECEIVERS[0], fund_key=GROUP.fund_key))
        await chain.until_watched()
        chain.waiting.clear()
        rival = asyncio.create_task(send_transaction(chain, FUND, RECEIVERS[1], b""))
        await chain.until_sent(2)
        rival.cancel()
        chain.blocks.append([])
        await asyncio.sleep(5)
        chain.waiting[FUND.address, 0] = chain.sent[0]
        await mine_until(chain, payment)
        assert [each.to for block in chain.blocks for each in block] == RECEIVERS[:1]

    run_virtually(scenario())
