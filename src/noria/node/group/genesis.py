"""A group's chain: its parameters, its specification, and the checks of a received specification."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from noria.execution.dev.contracts import well_known_accounts
from noria.execution.spec.chain_spec import GROUP_KIND, ChainSpec, SpecError
from noria.execution.spec.hub_parameters import GROUP_HUB
from noria.execution.spec.oracle_parameters import GROUP_ORACLE
from noria.execution.spec.parameters import DEVNET
from noria.node.devnet.founding import MINER_FUNDS, Founder, founding_spec
from noria.node.group.invitation import GroupKeys
from noria.node.group.messages import Founded, NetworkKind
from noria.node.group.public_genesis import FOUNDERS_MIN, PUBLIC, REHEARSAL, public_spec
from noria.primitives.hashes import blake3
from noria.primitives.types import NOR, Wei
from noria.work.runtimes import pinned

UNITS: Final = 4
"""Units of genesis work per founder."""
FUND: Final = Wei(10**10 * NOR)
"""The founders share it equally. At the lowest price, it pays for a thousand busy cores for thirty years."""
_EPOCH_SLOTS: Final = 32
_DAY_EPOCHS: Final = 86_400 // (_EPOCH_SLOTS * DEVNET.slot_seconds)

PARAMETERS: Final = replace(
    DEVNET,
    # A new member gets work from the next epoch, so epochs stay short.
    epoch_slots=_EPOCH_SLOTS,
    # A majority finalises without an absent machine after this time. A longer one would outgrow a node's
    # cache of tallies.
    leak_epochs=_DAY_EPOCHS,
    window_epochs=_DAY_EPOCHS,
    # The minimum bond covers the capacity of the largest machine.
    bond_per_capacity_wei=10**7,
)


def group_spec(
    name: str, keys: GroupKeys, timestamp: int, founders: Sequence[Founder], *, science: bool = False
) -> ChainSpec:
    """Return a group's specification, or raise `SpecError`. Only the founders have money."""
    return founding_spec(
        founders,
        name=name,
        chain_id=keys.chain_id,
        timestamp=timestamp,
        extra_data=GROUP_KIND,
        parameters=PARAMETERS,
        funds={each.work.miner: Wei(MINER_FUNDS + FUND // len(founders)) for each in founders},
        hub=GROUP_HUB,
        oracle=GROUP_ORACLE,
        science=science,
    )


def lobby_spec(
    kind: NetworkKind,
    name: str,
    keys: GroupKeys,
    timestamp: int,
    founders: Sequence[Founder],
    *,
    science: bool = False,
) -> ChainSpec:
    """Return the specification that a lobby of this kind founds, or raise `SpecError`."""
    if kind == "group":
        return group_spec(name, keys, timestamp, founders, science=science)
    parameters = PUBLIC if kind == "public" else REHEARSAL
    return public_spec(name, keys.chain_id, timestamp, founders, parameters, science=science)


def founded_spec(
    name: str,
    keys: GroupKeys,
    founded: Founded,
    own: Founder | None,
    *,
    science: bool = False,
    kind: NetworkKind = "group",
) -> ChainSpec:
    """Rebuild the lobby's specification. Raise `SpecError` if it differs or omits this founder."""
    if own not in founded.founders:
        raise SpecError("it omits or changes this machine's miner")
    if kind != "group" and len(founded.founders) < FOUNDERS_MIN:
        raise SpecError(f"a public network needs {FOUNDERS_MIN} founders")
    spec = lobby_spec(kind, name, keys, founded.timestamp, founded.founders, science=science)
    spec = replace(spec, reporter_programs=founded.reporter_programs)
    if blake3(spec.to_json()) != founded.spec_hash:
        raise SpecError("it differs from the one that this machine computes")
    return spec


def received_spec(name: str, data: bytes) -> ChainSpec:
    """Check a running group's specification, which an older version may have written. Raise `SpecError`."""
    spec = ChainSpec.from_json(data)
    if spec.name != name:
        raise SpecError("it belongs to another group")
    if spec.is_public:
        raise SpecError("it is a public network's, which no invitation joins")
    founders = {miner.address for miner in spec.miners}
    contracts = well_known_accounts()
    others = [
        account.balance
        for address, account in spec.alloc.items()
        if address not in founders and account != contracts.get(address)
    ]
    # Release 0.2 kept the fund in an account of its own.
    has_old_fund = others == [FUND] and sum(each.balance for each in spec.alloc.values()) < 2 * FUND
    if not founders <= set(spec.alloc) or (others and not has_old_fund):
        raise SpecError("its accounts are not those of the founders")
    if spec.simulated_enclaves:
        raise SpecError("it accepts simulated enclaves")
    if pinned("python").program_id not in spec.programs:
        raise SpecError("it pins another Python runtime")
    return spec
