"""Dial real peers and download a program from them."""

import asyncio
import secrets
import socket
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from noria.bindings.access import MinerContact
from noria.client.job import runtime_download
from noria.client.job.runtime_download import NoSource, download_program
from noria.market.requester.assignment import connection
from noria.market.requester.assignment.connection import NotReachable, dial_miner
from noria.network.blobs import PROTOCOL, BlobKind, BlobName, BlobServer
from noria.network.config import TransportConfig
from noria.network.transport import Transport
from noria.node.programs.files import ProgramFiles
from noria.work.runtimes import DownloadFailed
from noria.work.units.ids import program_id
from tests.network.settings import eventually

ROOT = bytes(32)
MODULE = bytes(range(256)) * 3_000
PROGRAM = program_id(MODULE)


@pytest.fixture
async def peers() -> AsyncIterator[tuple[Transport, Transport]]:
    listen = ("/ip4/127.0.0.1/tcp/0",)
    config = TransportConfig(ROOT.hex(), "test", protocols=(PROTOCOL,), listen=listen, peers_wanted=0)
    async with (
        await Transport.start(secrets.token_bytes(32), config) as one,
        await Transport.start(secrets.token_bytes(32), config) as other,
    ):
        yield one, other


async def test_a_silent_address_does_not_hold_up_the_next(
    peers: tuple[Transport, Transport], monkeypatch: pytest.MonkeyPatch
) -> None:
    requester, miner = peers
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        silent = f"/ip4/127.0.0.1/tcp/{port}/p2p/{miner.peer_id}"
        monkeypatch.setattr(connection, "DIAL_SECONDS", 0.05)
        with pytest.raises(
            NotReachable, match=rf"127.0.0.1 does not .* port {port} \(no answer within 0.05 s"
        ):
            await dial_miner(requester, MinerContact(miner.peer_id, (silent,)))
        monkeypatch.setattr(connection, "DIAL_SECONDS", 3600)
        async with asyncio.timeout(requester.config.limits.handshake_seconds - 1):
            await dial_miner(requester, MinerContact(miner.peer_id, (silent, *miner.addresses)))
    assert [info.peer for info in requester.peers()] == [miner.peer_id]


async def test_another_peer_at_the_address_is_not_the_miner(peers: tuple[Transport, Transport]) -> None:
    with pytest.raises(NotReachable, match="another node"):
        await dial_miner(peers[0], MinerContact("12D3KooMiner", tuple(peers[1].addresses)))


async def test_only_the_true_program_is_stored(
    peers: tuple[Transport, Transport],
    tmp_path: Path,
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    contacts = [MinerContact("12D3KooMiner", ())]
    for peer, data in zip(peers, (MODULE[:-1] + b"x", MODULE), strict=True):
        (tmp_path / peer.peer_id).write_bytes(data)
        server = BlobServer(ProgramFiles({PROGRAM: tmp_path / peer.peer_id}))
        request.addfinalizer(server.close)
        peer.serve(PROTOCOL.name, server.answer)
        contacts.append(MinerContact(peer.peer_id, tuple(peer.addresses)))
    access = Mock(genesis_root=ROOT, contact=AsyncMock(side_effect=contacts.__getitem__))
    monkeypatch.setattr(
        runtime_download, "read_miner_addresses", AsyncMock(side_effect=[[0], [0, 1], [0, 1, 2]])
    )
    path = tmp_path / "program.wasm"
    for error in (NoSource, DownloadFailed):
        with pytest.raises(error) as failed:
            await download_program(access, PROGRAM, path, Mock())
        assert (failed.type, path.exists()) == (error, False)
    await download_program(access, PROGRAM, path, Mock())
    assert path.read_bytes() == MODULE


async def test_a_download_returns_to_a_full_miner_that_has_dropped_it(
    peers: tuple[Transport, Transport], tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    requester, miner = peers
    (tmp_path / "served").write_bytes(MODULE)
    server = BlobServer(ProgramFiles({PROGRAM: tmp_path / "served"}))
    request.addfinalizer(server.close)
    miner.serve(PROTOCOL.name, server.answer)
    contact = MinerContact(miner.peer_id, tuple(miner.addresses))
    await dial_miner(requester, contact)
    await eventually(miner.peers)
    miner.disconnect(requester.peer_id)
    await eventually(lambda: not requester.peers())
    name = BlobName(BlobKind.PROGRAM, PROGRAM)
    await runtime_download._from_miners(requester, [contact], name, tmp_path / "program.wasm", Mock())
    assert (tmp_path / "program.wasm").read_bytes() == MODULE
