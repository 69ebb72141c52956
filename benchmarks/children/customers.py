"""A child's customers, who pay independently of each other."""

from __future__ import annotations

import random
from collections.abc import Iterator
from itertools import count
from typing import Final

from benchmarks.rpc.traffic import GWEI, TRANSFER_GAS, address, key, sign_fee_market

PAYERS: Final = 2_000
RECEIVERS: Final = 100_000


def payers() -> list[bytes]:
    """Return the accounts that need money first."""
    return [address(key("payer", index)) for index in range(PAYERS)]


def payments(chain_id: int, draw: random.Random) -> Iterator[bytes]:
    """Let the payers take turns, so that none has two payments under way."""
    secrets = [key("payer", index) for index in range(PAYERS)]
    for nonce in count():
        for secret in secrets:
            receiver = key("receiver", draw.randrange(RECEIVERS))[:20]
            yield payment(secret, chain_id, nonce, receiver, draw)


def payment(secret: bytes, chain_id: int, nonce: int, to: bytes, draw: random.Random) -> bytes:
    """Sign a transfer of an amount with five random digits."""
    value = draw.randrange(10**4, 10**5) * 10**10
    return sign_fee_market(
        secret,
        chain_id=chain_id,
        nonce=nonce,
        to=to,
        value=value,
        gas_limit=TRANSFER_GAS,
        max_fee_per_gas=2 * GWEI,
    )


def arrivals(rate: int, seconds: int, draw: random.Random) -> list[float]:
    """Return the times of a Poisson process that has exactly its expected count."""
    return sorted(draw.uniform(0, seconds) for _ in range(rate * seconds))
