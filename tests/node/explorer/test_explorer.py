"""The listings behind the web pages, on the real contracts."""

import asyncio
import os
import sqlite3
import time
from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import httpx
import psutil
import pytest

from noria.bindings.attestation_registry import LIFE_SECONDS, retire_call
from noria.bindings.market.calls import close_call, refund_call, top_up_call
from noria.bindings.market.events import OPENED_TOPIC
from noria.childchain.hub.calls import challenge_call, commit_call
from noria.childchain.hub.periods import answer_end
from noria.execution.consensus_state import ConsensusState
from noria.execution.spec.forks import DEFENCES
from noria.execution.system_contracts import ATTESTATION_REGISTRY, JOB_MARKET, MINER_REGISTRY
from noria.market.miner.payment.days import DaySums
from noria.market.miner.storage.journal import open_journal
from noria.node.explorer import children, enclaves, events, explorer, feeds, jobs, miners
from noria.node.explorer import reader as reading
from noria.node.explorer.explorer import Machine, Refutations
from noria.node.services.block_income import block_income, count_blocks
from noria.node.services.market_access import NodeAccess
from noria.node.storage.native_storage import NativeUsage, record_usage
from noria.node.storage.node_folder import NodeFolder
from noria.node.view import NodeView
from noria.primitives.addresses import checksum_address
from noria.primitives.types import NOR
from noria.rpc import Backend, RpcConfig, RpcServer
from noria.rpc.methods.explorer import NEWEST
from tests.chain import harness
from tests.childchain.hub import world as hub
from tests.childchain.parent import BEFORE_DEFENCES, GENESIS_TIME
from tests.contracts.enclaves import attest, with_enclaves
from tests.contracts.market import Market, made, market_spec
from tests.contracts.network import Reverted, address
from tests.node.monitored import follower, specified
from tests.node.served import served
from tests.oracle.hub import world as oracle
from tests.virtual_time import run_virtually


class Execution(SimpleNamespace):
    """The reading side of an execution chain, for an engine whose blocks a test makes."""

    read = staticmethod(asyncio.to_thread)
    head = property(lambda self: self.engine.head)


def reader_of(engine, spec=None):
    execution = Execution(engine=engine, spec=spec)
    return reading.ChainReader(NodeAccess(SimpleNamespace(execution=execution), None), execution)


async def all_rows(page, name, cursor=NEWEST):
    rows = []
    while cursor is not None:
        found = await page(cursor)
        rows, cursor = rows + found[name], found["next"]
    return rows


@pytest.fixture
def market(tmp_path):
    market = Market.start(tmp_path, with_enclaves(market_spec()))
    with closing(market.network.engine):
        yield market


@pytest.fixture
def reader(market):
    return reader_of(market.network.engine, market.network.spec)


async def test_a_jobs_money_adds_up_until_its_refund(market, reader, monkeypatch):
    job, hired = market.running(value=NOR)
    market.request(top_up_call(job), 7)
    market.commit_approved(job, 0, hired[0], made(1))
    market.commit(job, 1, hired[1], made(2), 100_000)
    market.request(close_call(job))
    found = await jobs.one(reader, job)
    assert int(found["budget_wei"]) == int(found["locked_wei"]) + int(found["committed_wei"]) == NOR + 7
    assert found["paid_wei"] == found["places"][0]["committed_wei"] != found["committed_wei"]
    market.pass_blocks(found["refund_block"] - market.block - 2)
    with pytest.raises(Reverted):
        market.request(refund_call(job))
    market.request(refund_call(job))
    ended = await jobs.one(reader, job)
    assert (ended["refund_wei"], ended["locked_wei"]) == (found["locked_wei"], "0")
    assert [(each["kind"], each["amount_wei"]) for each in ended["payments"]] == [
        ("refund", ended["refund_wei"]),
        ("batch", found["paid_wei"]),
        ("top-up", "7"),
        ("budget", str(NOR)),
    ]
    monkeypatch.setattr(jobs, "SEARCHED_BLOCKS", 1)
    partial = await jobs.one(reader, job)
    assert (partial["budget_wei"], partial["paid_wei"]) == (None, None)
    assert await jobs.one(reader, NEWEST) is None


async def test_jobs_are_paged_counted_and_found_in_crowded_logs(market, reader, monkeypatch):
    engine = market.network.engine
    for _ in range(5):
        market.running(value=NOR + 1)
    assert [row["job"] for row in await all_rows(lambda at: jobs.page(reader, at, 2), "jobs")] == [
        5,
        4,
        3,
        2,
        1,
    ]
    assert (await jobs.page(reader, 0, 2))["jobs"] == []
    counter, before = jobs.OpenJobs(engine), engine.head.hash
    market.request(close_call(2))
    assert counter.count(engine.head.hash, before)["openJobs"] == 4
    assert counter.count(before, before)["openJobs"] == 5, "a reorganisation reopens the job"
    monkeypatch.setattr(reading, "LOGS_MAX", 2)
    opened = events.describe((await reader.newest_logs(JOB_MARKET, [[OPENED_TOPIC]], 3))[0])
    assert [(each["args"]["job"], each["args"]["budget"]) for each in opened] == [
        (n, str(NOR + 1)) for n in "543"
    ]
    assert events.of_transaction(engine, bytes.fromhex(opened[0]["transaction"][2:])) == opened[:1]
    assert events.of_transaction(engine, bytes(32)) == []


async def test_miners_are_paged_by_price_and_many_are_ranked_rarely(market, reader, monkeypatch):
    listing = miners.MinerListing(reader, lambda epoch: None)
    await listing.ranking()
    capacity = market.network.miner(0)["capacity"]
    market.network.grow_to_epoch(1)
    market.network.send(0, MINER_REGISTRY, "update(bytes,uint256,uint256)", b"<b>\xff", capacity, 2**90 + 1)
    monkeypatch.setattr(miners, "MINERS_PER_SECOND", 0.001)
    assert (await listing.page(0, 1))["block"] < market.block
    await listing._ranking
    rows = await all_rows(lambda at: listing.page(at, 3), "miners", 0)
    assert len(rows) == 4
    assert (rows[-1]["askPriceWei"], rows[-1]["peerId"]) == (str(2**90 + 1), "<b>\ufffd")
    market.pass_blocks(1)
    assert (await listing.page(0, 1))["block"] == market.block - 1
    assert await listing.one(address(5)) is None


async def test_a_ranking_reads_only_the_votes_that_can_still_change(market, reader, monkeypatch):
    listing, network = miners.MinerListing(reader, lambda epoch: None), market.network
    leak_epochs = network.spec.parameters.leak_epochs
    for epoch in range(1, 3 * leak_epochs):
        network.grow_to_epoch(epoch)
        cached = (await listing.ranking()).state.voting_history
        assert cached == ConsensusState(network.engine, network.engine.head.hash, leak_epochs).voting_history
        assert len(listing._closed) <= 2 * leak_epochs + 1
    market.pass_blocks(1)
    await listing.ranking()
    market.pass_blocks(1)
    read, original = [], ConsensusState._tally
    monkeypatch.setattr(ConsensusState, "_tally", lambda state, n: read.append(n) or original(state, n))
    assert len((await listing.ranking()).state.voting_history) == leak_epochs > len(read) == 2


async def test_each_current_enclave_is_listed_once(market, reader):
    network = market.network
    attest(network, 1, signer=b"a" * 20)
    network.extend(slot=network.slot + LIFE_SECONDS)
    for number in (0, 4, 5, 0):
        attest(network, number, signer=bytes([number + 1]) * 20)
    network.send_data(5, ATTESTATION_REGISTRY, retire_call())
    rows = await all_rows(lambda at: enclaves.page(reader, at, 1), "enclaves")
    assert [(row["miner"], row["bonded"]) for row in rows] == [
        (checksum_address(address(n)), n == 0) for n in (0, 4)
    ]
    assert (await enclaves.one(reader, address(1)))["expired"]


@pytest.mark.long
async def test_feeds_name_the_signers_of_each_report(tmp_path):
    with oracle.World(tmp_path) as world:
        reader, shared, named = reader_of(world.engine), world.feed(), world.named()
        world.post(shared, [-(10**20) - 1] * 3, positions=[0, 1, 3])
        rows = await all_rows(lambda at: feeds.page(reader, at, 1), "feeds")
        assert [(row["address"], row["value"], row["stale"]) for row in rows] == [
            (checksum_address(named.address), None, True),
            (checksum_address(shared.address), "-1,000,000,000,000.00000001", False),
        ]
        [report] = (await feeds.one(reader, shared.address))["reports"]
        assert report["signers"] == [rows[1]["signers"][at] for at in (0, 1, 3)]
        assert (await feeds.page(reader, 0, 1))["feeds"] == []
        assert await feeds.one(reader, bytes(20)) is None


async def test_of_a_repeated_challenge_only_the_second_is_open(tmp_path):
    with hub.World(tmp_path, forks=(*BEFORE_DEFENCES, (DEFENCES, GENESIS_TIME + 100))) as world:
        child = world.create()
        draft = child.draft()
        block = world.next
        draft.batch = replace(
            draft.batch, operator=hub.OPERATOR.address, time=block.timestamp, number=block.number
        )
        commit = world.sign(hub.OPERATOR, commit_call(draft.batch, draft.posted))
        world.mine(1, [commit, world.sign(hub.STRANGER, challenge_call(draft.batch, 0), hub.DEPOSIT)])
        child.prove(draft)
        world.mine(100)
        second = child.challenge(draft)
        [row] = (await children.page(reader_of(world.engine), NEWEST, 5))["children"]
        assert [each["time"] for each in row["challenges"]] == [second.time]


async def test_a_challenge_is_open_until_its_proof_or_the_slash(tmp_path):
    with hub.World(tmp_path) as world:
        reader, child = reader_of(world.engine), world.create()

        async def challenges():
            [row] = (await children.page(reader, NEWEST, 5))["children"]
            assert row["openChallenges"] == len(row["challenges"])
            return [(each["batch"], each["index"], each["overdue"]) for each in row["challenges"]]

        child.commit()
        draft = child.commit(child.draft([], []))
        [event] = events.of_block(world.engine, world.engine.head.hash)
        assert (event["contract"], event["name"], event["args"]["batch"]["n"]) == (
            "ChainHub",
            "Committed",
            "2",
        )
        child.challenge(draft, 0)
        second = child.challenge(draft, 1)
        assert await challenges() == [(2, 0, False), (2, 1, False)]
        child.prove(draft, 0)
        world.reach(answer_end(world.hub, second), early=-1)
        assert await challenges() == [(2, 1, True)]
        child.slash(draft, 1)
        assert await challenges() == []


@pytest.mark.long
def test_a_refuted_block_is_remembered_after_finality_deletes_it(tmp_path):
    async def story():
        network = await harness.running(
            harness.fast_network(tmp_path, liars={3: harness.claims_another_output})
        )
        network.nodes[3].chain.checker.submit = lambda *arguments: None
        chain = network.nodes[0].chain
        seen = Refutations(chain, NodeView(SimpleNamespace(chain=chain)))
        await network.run_until(lambda: any(root not in chain.tree for root in seen.blocks))
        assert {(each["state"], each["proposer"]) for each in seen.certificates.values()} == {
            ("refuted", "0x" + harness.address(3).hex())
        }
        await network.stop()

    run_virtually(story())


@pytest.mark.long
def test_a_silent_miner_is_inactive_from_its_third_missed_vote(tmp_path):
    async def story():
        network = await harness.running(harness.fast_network(tmp_path, 5), 4)
        chain, states = network.nodes[0].chain, {}

        def has_missed_three():
            ranking = miners.Ranking(
                chain.execution.engine, chain.rules.parameters.leak_epochs, chain.snapshot
            )
            row = ranking.activity(ranking.state.miners[harness.address(4)])
            states[row["missedVotes"]] = row["active"]
            return row["missedVotes"] >= 3

        await network.run_until(has_missed_three)
        assert list(states.values()) == [True, True, True, False]
        await network.stop()

    run_virtually(story())


def test_the_machine_is_read_with_and_without_sensors(tmp_path, monkeypatch):
    folder, now = NodeFolder(tmp_path), 0
    folder.engine.mkdir()
    machine = Machine(folder, lambda: now)
    monkeypatch.setattr(os, "getloadavg", Mock(side_effect=OSError))
    monkeypatch.setattr(psutil, "sensors_temperatures", dict)
    monkeypatch.setattr(psutil, "sensors_battery", Mock(side_effect=FileNotFoundError))
    assert {name for name, value in machine.report().items() if value is None} == {
        "load", "growthBytesPerDay", "diskDays", "celsius", "battery", "nativeBytes", "nativeLimitBytes",
    }  # fmt: skip
    folder.native.mkdir(parents=True)
    record_usage(folder, NativeUsage(limit_bytes=900, package_bytes=300, file_bytes=20))
    (tmp_path / "blocks.sqlite").write_text(str(list(range(20_000))))
    monkeypatch.setattr(os, "getloadavg", lambda: (1.5, 1.0, 0.5))
    monkeypatch.setattr(
        psutil, "sensors_temperatures", lambda: {"a": [Mock(current=61.5), Mock(current=127)]}
    )
    monkeypatch.setattr(psutil, "sensors_battery", lambda: Mock(percent=40.2, power_plugged=False))
    now = 3_600
    found = machine.report()
    assert (found["load"], found["celsius"]) == (1.5, 61.5)
    assert (found["nativeBytes"], found["nativeLimitBytes"]) == (320, 900)
    assert 0 < found["memoryFreeBytes"] <= found["memoryBytes"]
    assert found["battery"] == {"percent": 40, "charging": False}
    assert found["growthBytesPerDay"] is None
    now = 86_400
    assert machine.report()["growthBytesPerDay"] == found["storeBytes"] > 0
    now += 86_400
    assert machine.report()["diskDays"] is None


async def test_a_leaving_miner_is_not_listed_as_active(market, reader):
    market.network.send(0, MINER_REGISTRY, "unbond(uint256)", market.network.miner(0)["bond"])
    listing = miners.MinerListing(reader, lambda epoch: None)
    row, totals = await listing.one(address(0)), (await listing.ranking()).totals
    assert (row["active"], row["standing"]["state"]) == (False, "leaving")
    assert (totals["miners"], totals["bondedMiners"], totals["activeMiners"]) == (4, 3, 3)


@pytest.mark.parametrize(
    ("code", "is_paid"),
    [("", True), ("5f5f5f00", True), ("5f5f5500", False)],
    ids=["plain", "cheap", "costly"],
)
def test_block_income_is_what_the_recipient_gains(market, code, is_paid):
    network, engine = market.network, market.network.engine
    receipt = network.send_data(5, b"", bytes.fromhex(code and f"63{code}5f526004601cf3"))
    network.fee_recipient = bytes.fromhex(receipt["contractAddress"][2:])
    first = market.block + 1
    job, hired = market.running(value=NOR)
    market.commit_approved(job, 0, hired[0], made(1))
    network.grow_to_epoch(2)
    headers = [engine.header(engine.canonical_hash(number)) for number in range(first, market.block + 1)]
    income = sum(block_income(engine, header, network.spec.parameters.pool_rate) for header in headers)
    assert income == engine.account(engine.head.hash, network.fee_recipient).balance
    assert (income > 0) == is_paid


@pytest.mark.long
def test_each_final_block_counts_once_across_restarts(tmp_path):
    async def story():
        network = await harness.running(harness.fast_network(tmp_path, 2))
        node, miner = network.nodes[0], harness.address(0)
        for epoch in (0, 2, 2, 4):
            await network.run_until(lambda epoch=epoch: node.chain.tree.final.epoch >= epoch)
            journal = await open_journal(tmp_path / "journal", bytes(32), miner)
            await count_blocks(node.chain, journal, miner)
            height = await journal.counted_height()
            await journal.close()
        with closing(sqlite3.connect(tmp_path / "journal")) as database:
            counted = sum(
                int(DaySums(*sums.split()).blocks) for [sums] in database.execute("SELECT sums FROM day")
            )
        [last] = node.chain.store.final_range(height, 1)
        assert counted == sum(each.header.proposer == miner for each in harness.chain_of(node, last.root)) > 0
        await network.stop()

    run_virtually(story())


async def test_the_owners_methods_answer_other_machines_only_if_allowed(tmp_path):
    config = follower(specified(tmp_path / "one", int(time.time())))
    async with served(config) as (node, url), httpx.AsyncClient(trust_env=False, timeout=60) as http:

        async def codes(url, **headers):
            names = ("noria_machine", "noria_earningsByDay", "noria_earnings", "noria_overview")
            batch = [{"jsonrpc": "2.0", "id": name, "method": name} for name in names]
            answers = (await http.post(url, json=batch, headers=headers)).json()
            return [each["error"]["code"] if "error" in each else 0 for each in answers]

        assert await codes(url) == [0, 0, 0, 0]
        assert await codes(url, forwarded="for=unknown") == [-32601, -32601, 0, 0]
        assert await codes(url, origin="http://localhost:3000") == [-32601, -32601, 0, 0]
        backend = Backend(node.execution, node.version, consensus=NodeView(node))
        async with RpcServer(backend, RpcConfig(port=0, shares_own=True)) as shared:
            assert await codes(shared.http_url, forwarded="for=unknown") == [0, 0, 0, 0]


async def test_a_small_network_names_the_miners_without_a_connection(monkeypatch):
    peers = {bytes([n]) * 20: peer for n, peer in enumerate(("own", "near", "lost", "", "leaving"))}

    async def terms(_, miner):
        return SimpleNamespace(miner=miner, peer=peers[miner], bond=int(peers[miner] != "leaving"))

    async def ranking():
        return SimpleNamespace(order=list(peers))

    monkeypatch.setattr(explorer, "read_miner_terms", terms)
    node, connected = MagicMock(), [SimpleNamespace(peer="near")]
    node.config.peers, node.transport.peer_id, node.transport.peers = 16, "own", lambda: connected
    monkeypatch.setattr(explorer, "Machine", MagicMock())
    found = explorer.Explorer(node, None)
    found.miners.ranking = ranking
    assert await found.unreachable_miners() == [checksum_address(b"\x02" * 20)]
    node.config.peers = 4
    assert await found.unreachable_miners() == []
    node.config.peers = 16
    connected.append(SimpleNamespace(peer="lost"))
    assert await found.unreachable_miners() == []
