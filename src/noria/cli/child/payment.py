"""``noria send --child``: a transaction whose chain id and fee do not rest on the operator's word."""

from __future__ import annotations

from noria.childchain.client.names import find_child
from noria.childchain.client.payments import send_to_operator
from noria.childchain.genesis import child_chain_id
from noria.cli.shared.node_access import connected
from noria.client.providers.endpoint import Endpoint
from noria.client.providers.endpoint_sending import Payment
from noria.primitives.hexes import format_data
from noria.primitives.keys import PrivateKey


async def send_on_child(
    reference: str, parent: str | None, key: PrivateKey, payment: Payment, max_fee: int
) -> tuple[Endpoint, str]:
    """Sign and send a transaction; return the operator's endpoint and the hash."""
    async with connected(parent, pays=True, child=reference) as access:
        child = find_child(access.genesis_root, reference)
    chain_id = child_chain_id(access.chain_id, child.number)
    operator, sent = await send_to_operator(child, chain_id, key, payment, max_fee)
    return operator, format_data(sent)
