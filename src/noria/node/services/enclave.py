"""Connects a miner's enclave to its node: the choice of host, the chain, and the status for users."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import structlog

from noria.attestation.download import INTEL_PCS
from noria.attestation.quotes import SIMULATED_NOTICE
from noria.bindings.access import Head
from noria.bindings.execution_access import head_of
from noria.bindings.sending import TransactionSender
from noria.enclave.hosts import EnclaveHost, SgxHost, SimulatedHost
from noria.enclave.machine import plan_launch
from noria.enclave.registration import EnclaveRegistration
from noria.enclave.supervisor import EnclaveSupervisor
from noria.node.errors import InvalidConfiguration
from noria.node.programs.science import pins_science
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import parse_amount
from noria.primitives.hexes import format_data
from noria.primitives.keys import PrivateKey
from noria.primitives.system.limits import total_cores
from noria.primitives.types import Address
from noria.work.runtimes import SCIENCE, pinned

if TYPE_CHECKING:
    from noria.node.full import FullNode

QUOTE_DEPTH: Final = 4
"""Distance of a quote's block from the head, so that requesters' nodes have it and it is rarely replaced."""

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class NodeEnclave:
    """A node's enclave and its registration."""

    supervisor: EnclaveSupervisor
    registration: EnclaveRegistration

    @property
    def problem(self) -> str:
        """Why the enclave takes no jobs or needs attention; normally empty."""
        return self.supervisor.waiting or self.supervisor.problem or self.registration.problem

    def status(self) -> dict[str, Any]:
        """Return the enclave's state for the RPC."""
        enclave = self.supervisor
        entry = self.registration.entry
        signer = enclave.signer
        claims = enclave.claims
        return {
            "simulated": enclave.is_simulated,
            "ready": signer is not None,
            "problem": self.problem,
            "pid": enclave.pid,
            "workers": enclave.workers,
            "restarts": enclave.restarts,
            "signer": signer and checksum_address(Address(signer)),
            "status": claims and claims.status,
            "code": claims and format_data(claims.code),
            "platform": claims and format_data(claims.platform),
            "registeredUntil": entry.until if entry and entry.signer == signer else None,
        }


async def start_enclave(node: FullNode, key: PrivateKey, sender: TransactionSender) -> NodeEnclave:
    """Start a node's enclave in the background. Closing the node's `signers` stops it.

    Raises
    ------
    EnclaveUnavailable, InvalidConfiguration
        If the machine cannot run an enclave, or the chain does not pin its program.
    """
    config = node.config
    engine = node.execution.engine

    def recent_block() -> Head | None:
        found = engine.canonical_hash(max(0, node.execution.head.number - QUOTE_DEPTH))
        header = None if found is None or node.sync.is_far_behind else engine.header(found)
        return None if header is None else head_of(header)

    supervisor = EnclaveSupervisor(
        await asyncio.to_thread(_host, node, sender.address),
        key,
        node.access.genesis_root,
        recent_block=recent_block,
        is_canonical=engine.is_canonical,
        report=node.progress,
    )
    await node.signers.enter_async_context(supervisor)
    if supervisor.is_simulated:
        _log.warning("enclave_simulated", text=SIMULATED_NOTICE)
    registration = EnclaveRegistration(
        supervisor,
        node.access,
        sender,
        peer=node.transport.peer_id,
        ask_price=None if config.unbonded_ask is None else parse_amount(config.unbonded_ask),
        report=node.progress,
    )
    if config.register_enclave:
        node.spawn_signer("enclave registration", registration.run(lambda: node.sync.is_far_behind))
    return NodeEnclave(supervisor, registration)


def _host(node: FullNode, miner: Address) -> EnclaveHost:
    config = node.config
    module = node.programs.get(pinned("python").program_id)
    if module is None:
        raise InvalidConfiguration(
            f"enclave: runs only this release's Python, which {node.spec.name} does not pin: omit --enclave"
        )
    units = config.job_workers or total_cores()
    if node.spec.simulated_enclaves:
        folder = node.folder.path / "enclave"
        science = node.programs[pinned(SCIENCE).program_id] if pins_science(node.spec) else None
        return SimulatedHost(folder, miner, units, module, node.cache, config.pccs, science)
    return SgxHost(plan_launch(units), config.pccs or INTEL_PCS)
