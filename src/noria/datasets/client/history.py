"""The questions that an account has asked from this machine, and their refunds."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable

from noria.account.providers.rpc_access import RpcAccess
from noria.datasets.client.buyer import Buyer, Outcome, explain_silence
from noria.datasets.client.purchases import Purchase, Purchases
from noria.datasets.errors import DataError
from noria.datasets.hub.views import State
from noria.primitives.addresses import checksum_address
from noria.primitives.keys import PrivateKey


async def review_purchases(
    access: RpcAccess, key: PrivateKey, report: Callable[[str], None], *, refund: bool = False
) -> AsyncIterator[tuple[Purchase, Outcome]]:
    """Yield each stored question with its outcome. A damaged record is reported and skipped.

    With `refund`, it also collects all refunds that are due. That is complete when the iteration ends.
    """
    purchases = Purchases(access.genesis_root, key.address)
    buyer = Buyer(access, key, report)
    if not (paths := purchases.paths()):
        report(f"{checksum_address(key.address)} has asked nothing on this chain from this machine")
    is_waiting = False
    for path in paths:
        try:
            purchase = purchases.load(path)
        except DataError as error:
            report(f"warning: {error}")
            continue
        outcome = await buyer.look(purchase)
        request = outcome.request
        if refund and request and request.state is State.OPEN and await buyer.refund(request):
            outcome = await buyer.look(purchase)
        yield purchase, outcome
        is_waiting |= outcome.kind == "open"
    if is_waiting:
        report(explain_silence(key.address))
    if refund:
        await buyer.claim()
