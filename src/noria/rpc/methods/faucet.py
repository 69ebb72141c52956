"""``noria_faucet``: coins for strangers. Only a miner with the setting ``faucet`` serves it."""

from __future__ import annotations

import secrets
from typing import Annotated, Final, Literal

from noria.market.faucet_answers import METHOD, FaucetAnswer
from noria.primitives.types import HASH_BYTES, Address
from noria.rpc.context import Context
from noria.rpc.errors import invalid_params, method_not_found
from noria.rpc.params import AddressArg, AmountArg, Codec, HashArg, an_object
from noria.rpc.registry import Registry

registry: Final = Registry()

PurposeArg = Annotated[
    str, Codec(Literal["wallet", "bond"], None, {"type": "string", "enum": ["wallet", "bond"]})
]


@registry.method(METHOD, an_object("Faucet's answer"))
async def faucet(
    context: Context, address: AddressArg, wei: AmountArg, purpose: PurposeArg = "wallet", id: HashArg = b""
) -> FaucetAnswer:
    """Pay up to an amount to an address. A repetition with the same id only tells the outcome."""
    view = context.node.consensus
    if view is None or view.faucet is None:
        raise method_not_found(METHOD)
    if not wei:
        raise invalid_params("invalid argument 1: the amount is 0")
    request_id = id or secrets.token_bytes(HASH_BYTES)
    return await view.faucet.answer(
        context.client, Address(address), wei, request_id, is_bond=purpose == "bond"
    )
