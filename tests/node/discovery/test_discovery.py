"""Full nodes on loopback: finding miners, remembering peers, one key on two nodes, and start-up."""

from __future__ import annotations

import asyncio
import signal
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria._core import Sandbox
from noria.network.key_proofs import NONCE_BYTES, KeyHolder, decode_challenge, encode_challenge, encode_proof
from noria.network.topics import chain_topics
from noria.network.transport import Request
from noria.node import full
from noria.node.config import NodeConfig
from noria.node.discovery import key_guard
from noria.node.discovery.announcer import Announcer
from noria.node.discovery.known_peers import read_known_peers
from noria.node.errors import KeyInUse
from noria.node.full import FullNode
from noria.node.programs import precompile
from noria.node.storage.node_folder import NodeFolder
from noria.node.view import NodeView
from noria.primitives.hexes import format_data
from tests.chain.harness import PROGRAM, address
from tests.cli.command import NORIA, rpc
from tests.network.settings import WAIT_SECONDS, eventually, wait
from tests.node.discovery.discovering import LOOPBACK, Machines, node_of
from tests.node.discovery.ports import closed_port, port_of
from tests.node.served import served

pytestmark = pytest.mark.long


async def has_card(node: FullNode, miner: FullNode, number: int = 0) -> None:
    """Wait until a node holds the card with a miner's present address."""
    directory, own = node.discovery.directory, miner.transport
    async with asyncio.timeout(WAIT_SECONDS):
        while await directory.addresses(address(number), own.peer_id, asks_peers=False) != own.addresses:
            await asyncio.sleep(0.05)


@pytest.fixture(autouse=True)
def patient_key_guard(monkeypatch: pytest.MonkeyPatch) -> None:
    """A late proof counts as none, and all nodes of a test share one event loop."""
    for name in ("FORWARD_SECONDS", "ANSWER_SECONDS", "CHECK_SECONDS"):
        monkeypatch.setattr(key_guard, name, WAIT_SECONDS)


@pytest.fixture
def without_cards(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Announcer, "run", lambda self: asyncio.sleep(0))


# ---------------------------------------------------------------- finding miners and peers


async def test_every_node_finds_more_miners_than_it_has_connections(tmp_path: Path) -> None:
    machines = Machines(tmp_path, 7)
    miners: list[FullNode] = []
    async with AsyncExitStack() as stack:
        for number in range(7):
            config = machines.miner(f"miner-{number}", *miners[-1:], number=number)
            miners.append(await stack.enter_async_context(node_of(config)))
            if number == 0:
                miners[0].announce_rpc(8545)
        last, url = await stack.enter_async_context(served(machines.follower("last", miners[-1])))
        for number, miner in enumerate(miners):
            for node in (*miners, last):
                await has_card(node, miner, number)
            found = await asyncio.to_thread(rpc, url, "noria_contact", format_data(address(number)))
            own = miner.transport
            assert found == {"peer": own.peer_id, "addresses": own.addresses, "relays": []}
        assert max(len(node.discovery.nodes()) for node in miners) == 2
        assert await asyncio.to_thread(rpc, url, "noria_nodes") == ["http://127.0.0.1:8545"]


@pytest.mark.usefixtures("without_cards")
async def test_a_connected_miner_needs_no_card(tmp_path: Path) -> None:
    machines = Machines(tmp_path)
    async with node_of(machines.miner("miner")) as miner, node_of(machines.follower("node", miner)) as node:
        await eventually(lambda: bool(node.discovery.nodes()))
        contact = await node.access.contact(address(0))
        assert contact is not None
        assert list(contact.addresses) == miner.transport.addresses


async def test_a_miner_with_another_address_is_not_offered_on_loopback(tmp_path: Path) -> None:
    external = "/ip4/192.0.2.1/tcp/30400"
    async with node_of(replace(Machines(tmp_path).miner("miner"), external=(external,))) as miner:
        contact = await miner.access.contact(address(0))
    assert contact is not None
    assert contact.addresses == (f"{external}/p2p/{contact.peer}",)


async def test_a_restarted_node_dials_a_peer_that_the_user_never_named(tmp_path: Path) -> None:
    machines = Machines(tmp_path)
    async with node_of(machines.follower("other")) as other:
        async with node_of(machines.follower("entry", other)) as entry:
            await eventually(lambda: any(info.agent for info in entry.discovery.nodes()))
            async with node_of(machines.follower("node", entry, peers=16)) as node:
                await eventually(lambda: len(node.discovery.nodes()) == 2)
        file = node.folder.known_peers
        file.write_bytes(b"\xff\x00 /ip4/damaged/p2p/\n" + file.read_bytes())
        assert len(read_known_peers(file)) == 2
        async with node_of(node.config) as node:
            await eventually(lambda: other.transport.peer_id in node.sync.peers)


# ---------------------------------------------------------------- one key on two nodes


async def assert_stopped_by(first: FullNode, config: NodeConfig) -> None:
    with pytest.raises(KeyInUse, match=f"already runs on 127.0.0.1, port {port_of(first.transport)},"):
        async with node_of(config):
            pass
    assert not NodeFolder(config.data_dir).journal.exists()
    await first.discovery.guard.check()


async def test_a_second_node_with_one_key_does_not_start(tmp_path: Path) -> None:
    machines = Machines(tmp_path)
    async with (
        node_of(machines.miner("first")) as first,
        node_of(machines.follower("near", first)) as near,
        node_of(machines.follower("far", near)) as far,
    ):
        await has_card(far, first)
        for via in (first, near, far):
            await assert_stopped_by(first, machines.miner("copied folder", via))
            await assert_stopped_by(first, machines.miner("copied key", via, identity=99))


@pytest.mark.usefixtures("without_cards")
async def test_a_common_peer_reveals_a_node_that_cannot_be_dialled(tmp_path: Path) -> None:
    machines = Machines(tmp_path)
    async with node_of(machines.follower("peer")) as peer, node_of(machines.miner("first", peer)) as first:
        await eventually(lambda: bool(peer.discovery.nodes()))
        await assert_stopped_by(first, machines.miner("second", peer))


async def test_the_later_node_stops_mining_when_a_partition_ends(tmp_path: Path) -> None:
    machines = Machines(tmp_path)
    async with (
        node_of(machines.miner("first")) as first,
        node_of(machines.follower("peer", first)) as peer,
        node_of(machines.miner("second")) as second,
    ):
        await has_card(peer, first)
        await second.transport.dial(peer.transport.addresses[0])
        assert f"port {port_of(first.transport)}," in str(await wait(second.fatal_problem()))
        assert second.operations.alarm_signer is None
        assert sum("FullNode._mine" in repr(task.get_coro()) for task in asyncio.all_tasks()) == 1


async def test_neither_a_restart_at_a_new_address_nor_a_stranger_stops_a_miner(tmp_path: Path) -> None:
    machines = Machines(tmp_path)
    async with node_of(machines.follower("peer")) as peer:
        root = peer.chain.rules.genesis_root
        protocol, zero = chain_topics(root).key_proof, bytes(NONCE_BYTES)
        async with node_of(machines.miner("miner", peer)) as miner:
            await has_card(peer, miner)
            name = miner.transport.peer_id
            recorded = await peer.transport.request(name, protocol, encode_challenge(name, zero))
        asked = set()

        async def replay(request: Request) -> bytes:
            asked.add("replay")
            return recorded

        async def forge(request: Request) -> bytes:
            asked.add("forge")
            return encode_proof(
                KeyHolder(zero, True, 0, ()), b"guess", root, decode_challenge(request.data)[1]
            )

        async with node_of(miner.config) as miner:
            await has_card(peer, miner)
            for answer in (replay, forge):
                peer.transport.serve(protocol, answer)
                await miner.discovery.guard.check()
        assert asked == {"replay", "forge"}


# ---------------------------------------------------------------- reports and start-up


async def test_the_status_reports_finality_reachability_and_a_wrong_clock(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    machines = Machines(tmp_path, age_seconds=600)
    lines: list[str] = []
    async with node_of(machines.follower("peer")) as peer:
        true = peer.sync.own_status
        monkeypatch.setattr(
            peer.sync, "own_status", lambda: replace(true(), milliseconds=true().milliseconds + 90_000)
        )
        async with FullNode(machines.follower("node", peer), "noria/0", progress=lines.append) as node:
            clock = f"s behind the clock of 127.0.0.1:{port_of(peer.transport)}"
            await eventually(lambda: any(clock in line for line in lines))
            await node.check_reachable()
            status, own = NodeView(node).status(), node.transport.addresses
    assert status["reachability"].items() >= {"state": "public", "addresses": own, "problem": None}.items()
    assert status["finalityStalled"] is True
    assert clock in status["problems"][-2]
    assert "no block has become final" in status["problems"][-1]


@pytest.mark.parametrize("has_program", [False, True])
async def test_the_command_names_the_silent_peer_and_obeys_ctrl_c(tmp_path: Path, has_program: bool) -> None:
    with closed_port() as port:
        process = await asyncio.create_subprocess_exec(
            *NORIA, "node", "--spec", Machines(tmp_path).spec, "--dir", tmp_path / "node",
            "--listen", LOOPBACK, "--rpc-port", "0", "--bootstrap", f"/ip4/127.0.0.1/tcp/{port}",
            *(["--programs", str(tmp_path)] if has_program else []),
            stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
        )  # fmt: skip
        try:
            assert process.stdout is not None
            out = await wait(
                process.stdout.readuntil(b"127.0.0.1 does not accept connections on port %d" % port)
            )
            join = b"--bootstrap /ip4/127.0.0.1/tcp/"
            if has_program and join not in out:
                await wait(process.stdout.readuntil(join))
            process.send_signal(signal.SIGINT)
            _, log = await wait(process.communicate())
        finally:
            if process.returncode is None:
                process.kill()
                await process.communicate()
    assert process.returncode == 0
    assert b"Traceback" not in log


async def test_a_start_can_be_cancelled_at_any_moment(tmp_path: Path) -> None:
    config, delay = Machines(tmp_path).miner("miner"), 0.0
    before = asyncio.all_tasks()
    while True:
        node = node_of(config)
        try:
            await asyncio.wait_for(node.start(), delay)
            break
        except TimeoutError:
            delay = delay * 1.3 + 0.002
    await node.stop()
    await eventually(lambda: asyncio.all_tasks() == before)
    assert delay > 0


async def test_a_miner_compiles_the_runtime_before_any_job(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(precompile, "pinned", lambda name: SimpleNamespace(program_id=PROGRAM))
    monkeypatch.setattr(full, "compiled_folder", lambda: tmp_path / "cache")
    sandbox = Sandbox(tmp_path / "cache")
    assert sandbox.load_cached(PROGRAM) is None
    async with node_of(Machines(tmp_path).miner("miner")):
        await eventually(lambda: sandbox.load_cached(PROGRAM) is not None)
