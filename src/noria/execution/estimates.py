"""Gas estimates and access lists for a transaction that is about to be signed.

The engine follows geth: a call without fees sees a gas price and a base fee of zero. A transaction sees
neither, so a contract that stores them, or branches on them, can need more gas than such a call shows.

Gas also depends on the block. A token with votes overwrites its record within a block, but adds a record in a
new one, and a Uniswap pool does more work in a new second. Nobody knows which block will take a transaction,
so an estimate covers several.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, TypeVar

import msgspec
from msgspec import Raw

from noria._core import CallResult, Engine, Header
from noria.execution.moments import BlockMoment
from noria.primitives.hexes import format_data, parse_data

_BALANCE_MAX: Final = 2**256 - 1
_ZERO: Final = re.compile(rb'0|"(0x)?0+"')
_PAYMENT_GAS: Final = 21_000
_DELAYS: Final = ((1, 1), (2, 60))
"""The blocks and seconds by which a transaction may be late.

The long delay finds work that grows with time. The short one serves calls whose deadline is nearer than that.
"""
_T = TypeVar("_T")


class _Payer(msgspec.Struct, frozen=True, rename={"sender": "from"}):
    """The fields of a call object that say who pays how much."""

    sender: str | None = None
    value: str | int | None = None
    gasPrice: Raw = Raw(b"null")
    maxFeePerGas: Raw = Raw(b"null")
    maxPriorityFeePerGas: Raw = Raw(b"null")


@dataclass(frozen=True, slots=True)
class _PricedCall:
    """A call object to which fees were added. `spare_wei` is the sender's balance less the value."""

    fields: dict[str, Raw | str]
    price: int
    sender: bytes
    balance: int
    spare_wei: int

    def request(self) -> bytes:
        return msgspec.json.encode(self.fields)

    def funds_for(self, gas: int) -> dict[str, object]:
        """Return the state override that gives the sender the price of this much gas."""
        balance = min(self.balance + gas * self.price, _BALANCE_MAX)
        return {format_data(self.sender): {"balance": hex(balance)}}


def _is_free(request: bytes) -> bool:
    """Return whether a call object sets its gas price or its fee cap to zero."""
    try:
        payer = msgspec.json.decode(request, type=_Payer)
    except (ValueError, msgspec.MsgspecError, RecursionError):
        return False
    return any(_ZERO.fullmatch(bytes(fee)) for fee in (payer.gasPrice, payer.maxFeePerGas))


def base_fee_override(base_fee: int) -> bytes:
    """Return the block override that sets the base fee, in wei per gas."""
    return b'{"baseFeePerGas":"0x%x"}' % base_fee


@dataclass(frozen=True, slots=True)
class GasEstimator:
    """Runs call objects on the state after `block`, with the fees that a transaction would pay next.

    The methods block, and raise the engine's errors.

    Attributes
    ----------
    block, header
        The hash of a block, or the handle of a pending one, and its header.
    moments
        The expected moment of the transaction, and any others to try if it fails at that one.
    base_fee
        The next block's base fee, in wei per gas.
    tip
        The tip for a call object without fees, in wei per gas. Its sender need not afford the gas.
    """

    engine: Engine
    block: bytes
    header: Header
    moments: Sequence[BlockMoment]
    base_fee: int
    tip: int
    gas_cap: int

    def estimate(self, request: bytes) -> tuple[int, CallResult]:
        """Return the lowest gas limit that also covers a delay, with its result; or 0 and the failure."""
        call = self._priced(request)
        failures = []
        for moment in self.moments:
            gas, result = self._search(moment, request, call)
            if gas:
                return self._cover_delays(gas, moment, request, call), result
            failures.append(result)
        return 0, failures[0]

    def access_list_json(self, request: bytes) -> bytes:
        """Return the ``eth_createAccessList`` object for the expected moment."""
        create = partial(self._run, self.engine.access_list_json, self.moments[0], self.gas_cap)
        call = self._priced(request)
        return create(request) if call is None else create(call.request(), call.funds_for(self.gas_cap))

    def _cover_delays(self, gas: int, moment: BlockMoment, request: bytes, call: _PricedCall | None) -> int:
        if gas == _PAYMENT_GAS:
            return gas  # No code has run.
        for blocks, seconds in _DELAYS:
            later = moment.after(blocks, seconds)
            # One run usually saves a whole search. If no gas is enough at that moment, the search gives 0.
            if not self._is_enough(gas, later, request, call):
                gas = max(gas, self._search(later, request, call)[0])
        return gas

    def _is_enough(self, gas: int, moment: BlockMoment, request: bytes, call: _PricedCall | None) -> bool:
        run = partial(self._run, self.engine.call, moment, gas)
        result = run(request) if call is None else run(call.request(), call.funds_for(gas))
        return result.status == "success"

    def _search(
        self, moment: BlockMoment, request: bytes, call: _PricedCall | None
    ) -> tuple[int, CallResult]:
        estimate = partial(self._run, self.engine.estimate_gas, moment, self.gas_cap)
        if call is None:
            return estimate(request)
        gas, result = estimate(call.request())
        if gas:
            return gas, result
        # The search begins with all the gas that the sender can buy. That may be too little, or may leave no
        # money for a call that spends from the sender's account.
        gas, result = estimate(call.request(), call.funds_for(self.gas_cap))
        if not gas or gas * call.price > call.spare_wei:
            return gas, result
        # The sender can send this transaction, so it must also succeed without the added money.
        result = self._run(self.engine.call, moment, gas, call.request())
        return gas if result.status == "success" else 0, result

    def _run(
        self,
        function: Callable[..., _T],
        moment: BlockMoment,
        gas_cap: int,
        request: bytes,
        funds: dict[str, object] | None = None,
    ) -> _T:
        # Under a real base fee, a price of zero would make `tx.gasprice - block.basefee` revert.
        base_fee = 0 if _is_free(request) else self.base_fee
        state, block = moment.overrides(self.header)
        return function(
            self.block,
            request,
            gas_cap=gas_cap,
            state_overrides=msgspec.json.encode(state | (funds or {})),
            block_overrides=msgspec.json.encode(block | {"baseFeePerGas": hex(base_fee)}),
        )

    def _priced(self, request: bytes) -> _PricedCall | None:
        """Add the fees. Return None if the request has its own, or has a fault that the engine will name."""
        try:
            fields: dict[str, Raw | str] = {**msgspec.json.decode(request, type=dict[str, Raw])}
            payer = msgspec.json.decode(request, type=_Payer)
            sender = bytes(20) if payer.sender is None else parse_data(payer.sender)
            value = int(str(payer.value or 0), 0)
        except (ValueError, msgspec.MsgspecError, RecursionError):
            return None
        fees = payer.gasPrice, payer.maxFeePerGas, payer.maxPriorityFeePerGas
        if len(sender) != 20 or any(bytes(fee) != b"null" for fee in fees):
            return None
        balance = self.engine.account(self.block, sender).balance
        if value > balance:
            return None
        price = self.base_fee + self.tip
        fields |= {"maxFeePerGas": hex(price), "maxPriorityFeePerGas": hex(self.tip)}
        return _PricedCall(fields, price, sender, balance, balance - value)
