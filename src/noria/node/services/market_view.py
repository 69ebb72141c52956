"""Market data for the RPC: the miner's jobs and earnings, miners' addresses and chain parameters.

Fuel, weight, counts and Unix seconds are numbers. Wei are decimal strings. Hashes and addresses are ``0x``
strings.
"""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING, Any, Final

from noria.consensus.parameters import weight_rules
from noria.execution.spec.chain_spec import ChainSpec
from noria.market.miner.assignment import Assignment
from noria.market.miner.payment.earnings import AssignmentEarnings
from noria.node.devnet.tiles import module as pathtracer
from noria.node.services.market import job_weight_rules
from noria.primitives.addresses import checksum_address
from noria.primitives.hexes import format_data
from noria.primitives.types import Address
from noria.work.runtimes import NAMES, pinned

if TYPE_CHECKING:
    from noria.node.full import FullNode

ASSIGNMENTS_MAX: Final = 1_000
"""Maximum number of assignments in one earnings response."""
PATHTRACER: Final = "pathtracer"


def parameters(node: FullNode) -> dict[str, Any]:
    """Return the chain's identity, parameters and pinned programs, which a requester needs."""
    # Requesters ban miners that claim weight above ``input_bytes_max``, and the fork may begin before a job.
    scheduled = weight_rules(node.spec.parameters, large_inputs=node.chain.rules.science_seconds is not None)
    return {
        "chainId": node.spec.chain_id,
        "genesisRoot": format_data(node.chain.rules.genesis_root),
        "name": node.spec.name,
        "isGroup": node.spec.is_group,
        "parameters": asdict(node.spec.parameters) | {"input_bytes_max": scheduled.input_bytes_max},
        "inputLimit": job_weight_rules(node.execution, node.execution.head.number).input_bytes_max,
        "programs": {name: format_data(program) for name, program in program_names(node.spec).items()},
        "pinned": [format_data(program) for program in node.spec.programs],
        "reporterPrograms": list(map(format_data, node.spec.programs + node.spec.reporter_programs)),
        "simulatedEnclaves": node.spec.simulated_enclaves,
    }


def program_names(spec: ChainSpec) -> dict[str, bytes]:
    """Return the ids of the pinned programs that this package knows by name."""
    known = {name: bytes(pinned(name).program_id) for name in NAMES}
    known[PATHTRACER] = bytes(pathtracer().id)
    return {name: program for name, program in known.items() if program in spec.programs}


async def contact(node: FullNode, address: bytes) -> dict[str, Any] | None:
    """Return a miner's peer id and known addresses, or `None` if it is not registered."""
    found = await node.access.contact(Address(address))
    if found is None:
        return None
    return {"peer": found.peer, "addresses": list(found.addresses), "relays": list(found.relays)}


def market(node: FullNode) -> dict[str, Any] | None:
    """Return the miner's workload and assignments, or `None` if the node accepts no jobs."""
    if node.market is None:
        return None
    status = node.market.status()
    return {
        "miner": checksum_address(status.miner),
        "askPriceWei": None if status.ask_price is None else str(status.ask_price),
        "workers": status.workers,
        "running": status.running,
        "queued": status.queued,
        "assigned": status.assigned,
        "problem": status.problem,
        "enclave": None if node.enclave is None else node.enclave.status(),
        "native": native(node),
        "jobs": [_active_assignment(active) for active in status.assignments],
    }


def native(node: FullNode) -> dict[str, Any] | None:
    """Return the miner's native calls or why it runs none, or `None` without its owner's consent."""
    if node.market is None or not node.config.native:
        return None
    host = node.market.native
    return {"problem": node.native_problem or None} | ({} if host is None else host.status())


async def earnings(node: FullNode, limit: int) -> dict[str, Any] | None:
    """Return the miner's earnings, latest assignment first, or `None` if the node accepts no jobs."""
    if node.market is None:
        return None
    found = await node.market.earnings(min(limit, ASSIGNMENTS_MAX))
    totals = found.totals
    return {
        "totals": {
            "jobs": totals.jobs,
            "fuel": totals.fuel,
            "earnedWei": str(totals.earned),
            "paidWei": str(totals.paid),
            "gasWei": str(totals.gas),
            "creditedWeight": totals.credited,
            "hostingWei": str(await node.market.hosting_income()),
        },
        "jobs": [_assignment(assignment) for assignment in found.assignments],
    }


def _active_assignment(active: Assignment) -> dict[str, Any]:
    record = active.record
    return {
        "job": record.job,
        "k": record.k,
        "program": format_data(record.program),
        "native": active.is_native,
        "peer": active.peer,
        "onChain": active.is_canonical,
        "closing": active.closing,
        "running": active.running,
        "queued": active.queued,
        "held": active.held,
        "untaken": len(active.results),
        "receipts": record.next_index,
        "fuel": record.fuel,
        "priceWei": str(active.price),
        "capWei": str(active.on_chain.cap),
        "allowedWei": str(record.voucher_total),
        "earnedWei": str(active.durable_earned),
        "committedWei": str(active.on_chain.committed),
        "paidWei": str(active.paid),
    }


def _assignment(assignment: AssignmentEarnings) -> dict[str, Any]:
    return {
        "job": assignment.job,
        "k": assignment.k,
        "state": assignment.state,
        "receipts": assignment.receipts,
        "fuel": assignment.fuel,
        "weight": assignment.weight,
        "priceWei": str(assignment.price),
        "earnedWei": str(assignment.earned),
        "committedWei": str(assignment.committed),
        "paidWei": str(assignment.paid),
        "creditedWeight": assignment.credited,
        "gasWei": str(assignment.gas),
        "openedSeconds": assignment.opened,
    }
