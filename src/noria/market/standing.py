"""A miner's standing: its state, its amounts and dates, and its owner's next step.

The console, ``noria miner``, ``/health``, the metrics and the pages all show this one account. It comes from
the contracts alone, so a node of any release can supply it, also for a miner that is stopped.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from noria.bindings.access import ChainAccessError, HistoryAccess
from noria.bindings.attestation_registry import read_enclave
from noria.bindings.miner_list import read_inactive
from noria.bindings.views import read_view
from noria.execution.contract import MinerRegistry
from noria.market.miner.payment.batching import COMMIT_GAS, GAS_MARGIN
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.times import format_untrusted_time
from noria.primitives.types import Address


class StandingState(StrEnum):
    """The word for a miner's standing. If several apply, the first one counts."""

    SYNCING = "syncing"
    UNREGISTERED = "unregistered"
    LEFT = "left"
    LEAVING = "leaving"
    SLASHED = "slashed"
    JAILED = "jailed"
    UNDERBONDED = "underbonded"
    WITHOUT_GAS = "without gas"
    INACTIVE = "inactive"
    ACTIVE = "active"


FAULTS: Final = frozenset(
    {StandingState.SLASHED, StandingState.JAILED, StandingState.UNDERBONDED, StandingState.WITHOUT_GAS}
)
"""The states that the owner has not chosen, and that a running node cannot end."""


@dataclass(frozen=True, slots=True)
class MinerStanding:
    """A miner's standing at the head of a node's chain. Amounts are in wei.

    Attributes
    ----------
    is_syncing
        Whether the node is catching up, so that all other values may be out of date.
    is_registered, was_registered, has_enclave
        Whether the miner is in the registry, whether it ever was, and whether it offers an enclave instead.
    is_inactive
        Whether consensus has stopped counting the miner for its missed votes.
    lacks_gas
        Whether the balance is too small to collect the pay for one batch.
    ask_price, capacity
        The miner's terms, in wei per fuel and in fuel per epoch.
    epoch, free_epoch, jailed_until_epoch
        The head's epoch, and the first ones in which `unbonding` is free and in which the jail term is over.
    slashed_epoch
        The epoch of the miner's last slash. The chain does not record the amount.
    open_cases
        The number of cases before the court. Each one prevents a withdrawal.
    """

    address: Address
    is_syncing: bool
    is_registered: bool
    was_registered: bool
    has_enclave: bool
    is_inactive: bool
    lacks_gas: bool
    bond: int
    bond_min: int
    unbonding: int
    balance: int
    ask_price: int
    capacity: int
    epoch: int
    free_epoch: int
    jailed_until_epoch: int
    slashed_epoch: int | None
    open_cases: int
    genesis_seconds: int
    epoch_seconds: int

    @property
    def state(self) -> StandingState:
        """The word for this standing."""
        if self.is_syncing:
            return StandingState.SYNCING
        if not self.is_registered and not self.has_enclave:
            return StandingState.LEFT if self.was_registered else StandingState.UNREGISTERED
        if self.is_registered and not self.bond:
            # A withdrawal ends the registration, so only a punishment leaves one without any money.
            return StandingState.LEAVING if self.unbonding else StandingState.SLASHED
        if self.epoch < self.jailed_until_epoch:
            return StandingState.JAILED
        if self.is_registered and self.bond < self.bond_min:
            return StandingState.UNDERBONDED
        # Blocks and votes cost no gas. Collecting pay and waking do.
        if self.lacks_gas and (self.capacity or self.has_enclave or self.is_inactive):
            return StandingState.WITHOUT_GAS
        return StandingState.INACTIVE if self.is_inactive else StandingState.ACTIVE

    @property
    def is_fault(self) -> bool:
        """Whether the state is one of the `FAULTS`."""
        return self.state in FAULTS

    @property
    def can_withdraw(self) -> bool:
        """Whether an unbonded amount is free now."""
        return bool(self.unbonding) and self.epoch >= self.free_epoch and not self.open_cases

    @property
    def summary(self) -> str:
        """A sentence with the state, its amounts and its dates. New blocks alone do not change it."""
        text = self._explain()[0]
        if not self.unbonding or self.is_syncing:
            return text
        when = "now" if self.epoch >= self.free_epoch else f"from {self.date_of(self.free_epoch)}"
        if self.open_cases:
            when = f"once the court has closed its cases, and not before {self.date_of(self.free_epoch)}"
        return f"{text}; {exact_amount(self.unbonding)} can be withdrawn {when}"

    @property
    def next_step(self) -> str:
        """What the owner should do, or an empty string."""
        return self._explain()[1]

    @property
    def line(self) -> str:
        """The summary and the next step on one line."""
        return f"{self.summary}: {self.next_step}" if self.next_step else self.summary

    def start_of(self, epoch: int) -> int:
        """Return the start of an epoch in Unix seconds."""
        return self.genesis_seconds + epoch * self.epoch_seconds

    def date_of(self, epoch: int) -> str:
        """Return the start of an epoch for people."""
        return f"{format_untrusted_time(self.start_of(epoch))} (epoch {epoch})"

    def to_json(self) -> dict[str, Any]:
        """Return the standing for programs. Times are Unix seconds, or None if they do not apply."""
        is_jailed = self.epoch < self.jailed_until_epoch
        return {
            "state": self.state.value,
            "fault": self.is_fault,
            "summary": self.summary,
            "nextStep": self.next_step,
            "bondWei": str(self.bond),
            "unbondingWei": str(self.unbonding),
            "balanceWei": str(self.balance),
            "askPriceWei": str(self.ask_price),
            "capacity": str(self.capacity),
            "freeAt": self.start_of(self.free_epoch) if self.unbonding else None,
            "jailedUntil": self.start_of(self.jailed_until_epoch) if is_jailed else None,
            "slashedAt": None if self.slashed_epoch is None else self.start_of(self.slashed_epoch),
        }

    def _explain(self) -> tuple[str, str]:
        bond = f"a bond of {exact_amount(self.bond)}" if self.is_registered else "an enclave and no bond"
        refill = f"send 1 NOR for gas to {checksum_address(self.address)}"
        match self.state:
            case StandingState.SYNCING:
                return "the node is syncing, so the miner's standing is not known yet", ""
            case StandingState.UNREGISTERED:
                return "this miner is not registered", "`noria mine` or `noria miner register` registers it"
            case StandingState.LEFT:
                step = "move its money before you delete its keys, or return with `noria miner bond`"
                return "this miner has left, and has no bond", step
            case StandingState.LEAVING:
                step = "run `noria miner exit`" + ("" if self.can_withdraw else " then")
                return "this miner is leaving", f"{refill}, and {step}" if self.lacks_gas else step
            case StandingState.SLASHED:
                return self._explain_loss()
            case StandingState.JAILED:
                until = self.date_of(self.jailed_until_epoch)
                return f"this miner is jailed until {until}, with {bond}", "keep it running until then"
            case StandingState.UNDERBONDED:
                least = exact_amount(self.bond_min)
                text = f"this miner gets no jobs, because {bond} is below the minimum of {least}"
                return text, "`noria miner resume` refills it"
            case StandingState.WITHOUT_GAS:
                return "this miner is without gas, so it cannot collect its pay", refill
            case StandingState.INACTIVE:
                text = f"this miner is inactive after missing its votes, with {bond}"
                return text, "keep its node running, or run `noria miner wake`"
            case StandingState.ACTIVE:
                step = "run `noria miner withdraw`" if self.can_withdraw else ""
                return f"this miner is active with {bond}", step

    def _explain_loss(self) -> tuple[str, str]:
        if self.slashed_epoch is None:
            text = "this miner was slashed by the court for wrong results, and has lost its whole bond"
            return text, "test the machine's memory before you bond again"
        when = self.date_of(self.slashed_epoch)
        return (
            f"this miner was slashed at about {when}, and has lost its whole bond",
            "stop it, and before you bond again, make sure that its key runs nowhere else",
        )


async def read_standing(
    access: HistoryAccess, parameters: Mapping[str, int], miner: Address, *, is_syncing: bool = False
) -> MinerStanding:
    """Return the standing of any account, or raise `ChainAccessError`.

    Parameters
    ----------
    parameters
        The chain's parameters by name, such as ``RpcAccess.facts.parameters``.
    is_syncing
        Whether the node behind `access` is catching up.
    """
    head = await access.head()
    genesis = await access.block(0)
    if genesis is None:
        raise ChainAccessError("the node does not show the chain's first block: use another node")
    record = await read_view(access, MinerRegistry, "miner", miner)
    is_registered = bool(record["place"])
    enclave = None if is_registered else await read_enclave(access, miner)
    balance = await access.balance(miner)
    epoch_seconds = parameters["epoch_slots"] * parameters["slot_seconds"]
    return MinerStanding(
        address=miner,
        is_syncing=is_syncing,
        is_registered=is_registered,
        # The registry keeps a miner's key for ever.
        was_registered=any(record["bls_head"]),
        has_enclave=enclave is not None and head.timestamp < enclave.until,
        is_inactive=is_registered and await read_inactive(access, record["place"] - 1),
        # A sender offers twice the base fee.
        lacks_gas=balance < GAS_MARGIN * COMMIT_GAS * 2 * head.base_fee,
        bond=record["bond"],
        bond_min=parameters["bond_min_wei"],
        unbonding=record["unbonding"],
        balance=balance,
        ask_price=record["ask_price"] if enclave is None else enclave.ask_price,
        capacity=record["capacity"],
        epoch=(head.timestamp - genesis.timestamp) // epoch_seconds,
        free_epoch=record["free_epoch"],
        jailed_until_epoch=record["jailed_until"],
        slashed_epoch=record["slashed"] - 1 if record["slashed"] else None,
        open_cases=record["holds"],
        genesis_seconds=genesis.timestamp,
        epoch_seconds=epoch_seconds,
    )
