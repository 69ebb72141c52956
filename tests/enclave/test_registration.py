"""The registration of a real worker in the real registry, on a chain whose time the test sets."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from noria.bindings.access import Head, TransactionRefused
from noria.bindings.attestation_registry import (
    ATTESTATION_REGISTRY,
    RENEW_AFTER_SECONDS,
    RegisteredEnclave,
    read_enclave,
    retire_call,
)
from noria.bindings.sending import TransactionSender
from noria.enclave import supervisor
from noria.enclave.hosts import SimulatedHost
from noria.enclave.registration import EnclaveRegistration
from noria.primitives.keys import PrivateKey
from tests.contracts.enclaves import PEER, with_enclaves
from tests.contracts.market import Market, market_spec
from tests.contracts.network import accounts
from tests.enclave.enclaves import crash, simulated_enclave, until
from tests.market.chains import EngineAccess
from tests.work.modules import ECHO, place


@dataclass
class Node:
    enclave: supervisor.EnclaveSupervisor
    access: EngineAccess
    sender: TransactionSender
    lines: list[str] = field(default_factory=list)

    def registration(self, price: int | None = None) -> EnclaveRegistration:
        return EnclaveRegistration(
            self.enclave, self.access, self.sender, peer=PEER, ask_price=price, report=self.lines.append
        )

    def advance(self, seconds: int) -> None:
        network = self.access.market.network
        network.extend(slot=network.slot + seconds)

    async def step(self, registration: EnclaveRegistration, seconds: int = 60) -> RegisteredEnclave | None:
        self.advance(seconds)
        await registration.step()
        return await read_enclave(self.access, self.sender.address)


@pytest.fixture
async def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    access = EngineAccess(Market.start(tmp_path / "chain", with_enclaves(market_spec())))
    engine, key = access.market.network.engine, PrivateKey(accounts()[4].private_key)
    monkeypatch.setattr(supervisor, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(
        SimulatedHost, "collateral", lambda host, quote, early: host.machine.collateral(engine.head.timestamp)
    )
    with closing(engine):
        async with simulated_enclave(
            tmp_path,
            key,
            access.genesis_root,
            module=place(tmp_path, ECHO).path,
            recent_block=lambda: Head(engine.head.number, engine.head.hash, engine.head.timestamp, 0),
            clock=lambda: engine.head.timestamp,
        ) as enclave:
            yield Node(enclave, access, TransactionSender(access, key))


@pytest.mark.long
async def test_a_registration_follows_time_the_signer_and_the_price_until_it_is_retired(node: Node) -> None:
    registration = node.registration(9)
    assert await node.step(registration) is None
    assert "PPID" in node.lines[0]
    first = await node.step(registration)
    assert (first.signer, first.ask_price, first.peer) == (node.enclave.signer, 9, PEER)

    assert await node.step(registration, RENEW_AFTER_SECONDS - 1) == first
    await until(lambda: node.enclave.attestation().block_number > first.quote_block)
    assert (await node.step(registration, 1)).until >= first.until + RENEW_AFTER_SECONDS

    await crash(node.enclave)
    second = await node.step(node.registration())
    assert (second.signer, second.ask_price) == (node.enclave.signer, 9)
    registration = node.registration(12)
    assert (await node.step(registration)).ask_price == 12

    await node.sender.send_call(ATTESTATION_REGISTRY, retire_call())
    for _ in range(3):
        assert await node.step(registration) is None
    assert "retired" in registration.problem
    assert len(node.lines) == 1


async def test_a_failed_registration_is_explained_and_retried(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(raw: bytes) -> None:
        raise TransactionRefused("the mempool is full")

    registration, first = node.registration(), node.enclave.attestation()
    await registration.step()
    with monkeypatch.context() as patch:
        patch.setattr(node.access, "balance", lambda account: asyncio.sleep(0, 0))
        assert await node.step(registration) is None
        assert "needs gas: send" in registration.problem
    with monkeypatch.context() as patch:
        patch.setattr(node.access, "send", refuse)
        assert await node.step(registration) is None
        assert "the mempool is full" in node.lines[-1]
    assert await node.step(registration, 1) is None
    for _ in range(130):
        node.advance(1)
    assert await node.step(registration) is None
    await until(lambda: node.enclave.attestation() != first)
    assert (await node.step(registration)).quote_block > 130
    assert registration.problem == ""
