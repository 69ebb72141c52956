"""``noria send --child``: a transaction whose chain id and fee do not rest on the operator's word."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any

from noria.bindings.access import ChainAccessError
from noria.childchain.client.names import find_child
from noria.childchain.client.payments import reach_operator, repeat_caution, send_payment, sign_payment
from noria.childchain.genesis import child_chain_id
from noria.cli.shared.node_access import connected
from noria.client.providers.endpoint import Endpoint
from noria.primitives.addresses import parse_address
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.keys import PrivateKey


def send_on_child(
    reference: str, parent: str | None, key: PrivateKey, transaction: dict[str, Any], max_fee: int
) -> tuple[Endpoint, str]:
    """Sign and send a transaction; return the operator's endpoint and the hash."""
    to = parse_address(transaction["to"])
    data = parse_data(transaction["data"])

    async def sent() -> tuple[Endpoint, str]:
        async with connected(parent, pays=True, child=reference) as access:
            child = find_child(access.genesis_root, reference)
        async with reach_operator(child, child_chain_id(access.chain_id, child.number)) as operator:
            sign = partial(sign_payment, operator, key, to, transaction["value"], data, max_fee=max_fee)
            signed = await sign()
            try:
                signed = await send_payment(operator, signed, sign)
            except ChainAccessError as error:
                raise ChainAccessError(f"{error}; {repeat_caution(signed)}") from None
        return Endpoint(operator.url), format_data(signed.hash)

    return asyncio.run(sent())
