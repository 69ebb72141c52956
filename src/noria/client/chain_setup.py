"""Prepare a job: connect to a node, fund the wallet, start a peer and resolve the program."""

from __future__ import annotations

import asyncio
import secrets
import time
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from noria.client.local_network import find_nodes, no_node_error
from noria.client.programs import GivenProgram, ProgramTooLarge
from noria.client.rpc_access import ChainFacts, NodeUnreachable, RpcAccess
from noria.client.wallet import FAUCET_WEI, NoFaucet, Wallet, faucet
from noria.market.access import ChainAccessError
from noria.market.contracts import read_floor_price, read_program
from noria.market.protocol import WORK_LIMITS, work_protocol
from noria.market.requester.budget import first_share
from noria.market.requester.claim_checks import ClaimRules
from noria.market.requester.errors import JobError
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import PRICE_FACTOR, JobContract, JobPlan, slots_to_wait
from noria.market.requester.local_execution import PoolExecution
from noria.market.sending import TransactionSender
from noria.market.typed_data import Domain
from noria.network.config import TransportConfig
from noria.network.transport import Transport
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, Wei
from noria.work.folders import compiled_folder
from noria.work.ids import ProgramId
from noria.work.receipts import WeightRules
from noria.work.runtimes import Runtime, RuntimeMissing, install_or_warn, installed, pinned
from noria.work.workers import ProgramSource

if TYPE_CHECKING:
    from noria.client.job_thread import JobThreadSettings

RUNTIME: Final = "python"
GAS_WEI: Final = Wei(NOR)
"""Balance needed for transaction fees, on top of the budget."""


class ProgramUnknown(JobError):
    """The chain does not know the program that the job needs."""


@dataclass(frozen=True, slots=True)
class JobProgram:
    """The program that a job runs.

    Attributes
    ----------
    id
        The program id.
    is_pinned
        Whether the chain pins it. Every miner then has it, and its units can carry weight.
    source
        Its location on this machine; None if it is not available locally.
    module
        The bytes to upload; None if the miners already have the program.
    """

    id: ProgramId
    is_pinned: bool
    source: ProgramSource | None
    module: bytes | None = None


@dataclass(frozen=True, slots=True)
class Connected:
    """A connection to a node, with factories for objects that depend on its chain."""

    access: RpcAccess

    @property
    def domain(self) -> Domain:
        """The chain's EIP-712 domain."""
        return Domain(self.access.chain_id, self.access.genesis_root)

    async def transport(self) -> Transport:
        """Start a peer that dials miners and does not listen."""
        protocol = work_protocol(self.access.genesis_root)
        config = TransportConfig(
            network=self.access.genesis_root.hex(),
            agent="noria-requester",
            protocols=(protocol,),
            listen=(),
            peers_wanted=0,
            limits=WORK_LIMITS,
        )
        return await Transport.start(secrets.token_bytes(32), config)

    def job_contract(self, wallet: Wallet) -> JobContract:
        """Return the job contract, bound to the wallet's account."""
        return JobContract(self.access, TransactionSender(self.access, wallet.key), self._until_draw_is_safe)

    async def _until_draw_is_safe(self) -> None:
        """Wait for the next epoch if this one is about to end."""
        facts = self.access.facts
        try:
            slot = await self.access.ask("noria_slot", kind=int)
        except ChainAccessError:
            return  # Opening the job will report the node's failure.
        await asyncio.sleep(slots_to_wait(slot, facts.number("epoch_slots")) * facts.number("slot_seconds"))

    async def floor_price(self) -> int:
        """Return the floor price in wei per fuel."""
        return await read_floor_price(self.access)

    async def royalty(self, program: ProgramId) -> int:
        """Return a program's royalty in wei per fuel; 0 if it is not published."""
        found = await read_program(self.access, program)
        return 0 if found is None else found.royalty


async def connect(node: str | None) -> Connected:
    """Connect to the first node that answers.

    Parameters
    ----------
    node
        A URL or a network's folder; see `find_nodes`.

    Raises
    ------
    NoNode
        If no node answers.
    ChainAccessError
        If the server is not a Noria node.
    """
    urls = find_nodes(node)
    reason: Exception | None = None
    for url in urls:
        access = RpcAccess(url)
        try:
            await access.start()
        except NodeUnreachable as error:
            reason = reason or error
            await access.close()
            continue
        except BaseException:
            await access.close()
            raise
        return Connected(access)
    raise no_node_error(urls, reason)


async def fund(connected: Connected, wallet: Wallet, budget: Wei) -> None:
    """Fund the wallet from the faucet, if it cannot pay the budget and the chain has a faucet."""
    if await connected.access.balance(wallet.address) >= budget + GAS_WEI:
        return
    try:
        await faucet(connected.access, wallet.address, Wei(max(FAUCET_WEI, 2 * budget)))
    except NoFaucet:
        # Opening the job will report the shortfall.
        return


def pinned_program(facts: ChainFacts, runtime: Runtime | None) -> tuple[ProgramId, Runtime | None]:
    """Return the Python runtime's id and its local installation, or None if installing it fails.

    An installation blocks, so do not call this on an event loop.

    Raises
    ------
    ProgramUnknown
        If the chain does not pin this runtime.
    """
    program = runtime.program_id if runtime is not None else pinned(RUNTIME).program_id
    if program not in facts.programs.values():
        names = ", ".join(sorted(facts.programs)) or "nothing"
        raise ProgramUnknown(
            f"this chain does not know the Python runtime of this version (0x{program.hex()[:16]}…); it "
            f"knows {names}: use the version of noria that the network runs"
        )
    return program, runtime or install_or_warn(
        "this machine cannot re-execute units to check miners", RUNTIME
    )


def job_program(facts: ChainFacts, given: GivenProgram | None, runtime: Runtime | None) -> JobProgram:
    """Resolve a job's program: the given one, or else the Python runtime.

    Raises
    ------
    ProgramUnknown
        If the chain does not pin the program and its module is unavailable.
    ProgramTooLarge
        If the module exceeds the chain's size limit.
    """
    if given is None:
        program, runtime = pinned_program(facts, runtime)
        return JobProgram(program, True, None if runtime is None else ProgramSource(program, runtime.path))
    if given.id in facts.programs.values():
        return JobProgram(given.id, True, given.source or _installed_source(given.id))
    if given.module is None:
        names = ", ".join(sorted(facts.programs)) or "nothing"
        raise ProgramUnknown(
            f"this chain does not pin program 0x{given.id.hex()}; it pins {names}: give the module's file"
        )
    most = facts.number("program_bytes_max")
    if len(given.module) > most:
        raise ProgramTooLarge(
            f"program {given.name} has {len(given.module):,} bytes, and miners of this chain take at most "
            f"{most:,}: strip it, or move data to its input"
        )
    return JobProgram(given.id, False, given.source, given.module)


def _installed_source(program: ProgramId) -> ProgramSource | None:
    with suppress(RuntimeMissing):
        runtime = installed(RUNTIME)
        if runtime.program_id == program:
            return ProgramSource(program, runtime.path)
    return None


def local_execution_for(source: ProgramSource | None) -> PoolExecution | None:
    """Return a local runner for a program; None if the program is not on this machine."""
    return None if source is None else PoolExecution(source, compiled_folder())


async def job_config(connected: Connected, program: JobProgram, settings: JobThreadSettings) -> JobConfig:
    """Combine the user's settings and the chain's parameters into a job's configuration."""
    facts = connected.access.facts
    usual_price = await connected.floor_price()
    unit_price = facts.number("unit_fuel_max") * usual_price
    max_price = settings.max_price
    if max_price is None:
        max_price = PRICE_FACTOR * usual_price
    deadline = settings.deadline_seconds
    plan = JobPlan(
        program=program.id,
        details=b"",
        budget=settings.budget,
        share=Wei(first_share(settings.budget, settings.miners, unit_price)),
        max_price=max_price,
        miners=settings.miners,
        replicas=settings.choice.replicas,
        public=settings.public,
        named=settings.named,
        deadline=0 if deadline is None else int(time.time() + deadline) + 1,
    )
    rules = ClaimRules(
        weight=WeightRules(facts.number("unit_fuel_max"), facts.number("input_bytes_max")),
        pinned=program.is_pinned,
        public=settings.public,
        output_bytes_max=facts.number("output_bytes_max"),
    )
    return JobConfig(
        plan=plan,
        sample=settings.choice.sample,
        session_key=PrivateKey.generate(),
        domain=connected.domain,
        rules=rules,
        protocol=work_protocol(connected.access.genesis_root).name,
        title=settings.title,
        node=connected.access.url,
        patience=settings.patience_seconds,
        module=program.module,
    )
