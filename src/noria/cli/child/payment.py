"""``noria send --child``: a transaction whose chain id and fee do not rest on the operator's word."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from noria.account.providers.endpoint import Endpoint
from noria.account.providers.endpoint_sending import Payment
from noria.childchain.client.names import KnownChild, find_child
from noria.childchain.client.payments import reach_operator, send_to_operator
from noria.childchain.genesis import child_chain_id
from noria.cli.shared.node_access import connected
from noria.primitives.hexes import format_data
from noria.primitives.keys import PrivateKey


def send_on_child(
    reference: str,
    parent: str | None,
    key: PrivateKey,
    payment: Payment,
    max_fee: int,
    check: Callable[[Endpoint], None],
) -> tuple[Endpoint, str]:
    """Sign and send a transaction; return the operator's endpoint and the hash.

    `check` gets that endpoint before anything is signed, and may stop the payment with an error.
    """
    child, chain_id, operator = asyncio.run(_find_operator(reference, parent))
    check(operator)
    _, sent = asyncio.run(send_to_operator(child, chain_id, key, payment, max_fee))
    return operator, format_data(sent)


async def _find_operator(reference: str, parent: str | None) -> tuple[KnownChild, int, Endpoint]:
    async with connected(parent, pays=True, child=reference) as access:
        child = find_child(access.genesis_root, reference)
    chain_id = child_chain_id(access.chain_id, child.number)
    async with reach_operator(child, chain_id) as operator:
        return child, chain_id, Endpoint(operator.url)
