"""The answers of ``noria_faucet``, which a public network's faucet and its clients share."""

from __future__ import annotations

from typing import Annotated, Final, TypeAlias

import msgspec

from noria.primitives.types import NOR, Wei

METHOD: Final = "noria_faucet"
WALLET_WEI_MAX: Final = Wei(10 * NOR)
"""The most that a request for a wallet gets."""
PAYMENT_SECONDS: Final = 120.0
"""Time for which a faucet watches a payment before it calls the outcome unknown."""
TRANSFER_GAS: Final = 21_000
"""The gas limit of every payment. It leaves nothing for a recipient's code."""

_Amount: TypeAlias = Annotated[str, msgspec.Meta(pattern=r"\A[0-9]{1,78}\Z")]
_Hash: TypeAlias = Annotated[str, msgspec.Meta(pattern=r"\A0x[0-9a-f]{64}\Z")]


class FaucetPaid(msgspec.Struct, frozen=True, tag_field="status", tag="paid", rename="camel"):
    """A block has the payment. `wei` may be less than the request has asked for."""

    wei: _Amount
    transaction: _Hash
    block_number: Annotated[int, msgspec.Meta(ge=0)]
    block_hash: _Hash
    fee_wei: _Amount


class FaucetPending(msgspec.Struct, frozen=True, tag_field="status", tag="pending"):
    """The payment waits for a block. Repeat the request with this `id` to learn its outcome."""

    id: _Hash


class FaucetBusy(msgspec.Struct, frozen=True, tag_field="status", tag="busy"):
    """Too many other payments wait for a block. The request has not counted, and may be repeated."""


class FaucetRefused(msgspec.Struct, frozen=True, tag_field="status", tag="refused"):
    """Nothing was paid for this request, and nothing will be."""

    reason: str


class FaucetUnknown(msgspec.Struct, frozen=True, tag_field="status", tag="unknown"):
    """The payment may have arrived, or may still arrive. The faucet does not repeat it."""

    reason: str


FaucetAnswer: TypeAlias = FaucetPaid | FaucetPending | FaucetBusy | FaucetRefused | FaucetUnknown
