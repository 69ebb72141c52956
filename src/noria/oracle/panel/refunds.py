"""Whether a feed or a request can refund a call's gas at a base fee. The amounts are those of the hub."""

from __future__ import annotations

from typing import Final

from noria.oracle.hub.state import FeedState, Request

REPORT_GAS: Final = 92_000
ANSWER_GAS: Final = 70_000
OBSERVATION_GAS: Final = 6_500
TEXT_BYTE_GAS: Final = 40
EXPIRE_GAS: Final = 80_000


def covers_report(subject: FeedState | Request, quorum: int, text: bytes, base_fee: int) -> bool:
    """Return whether a feed can pay for its report, or a request for its answer."""
    gas = quorum * OBSERVATION_GAS + len(text) * TEXT_BYTE_GAS
    if isinstance(subject, Request):
        return subject.gas_reserve >= (ANSWER_GAS + gas + subject.callback_gas) * base_fee
    return subject.money >= (REPORT_GAS + gas) * base_fee


def covers_expiry(request: Request, base_fee: int) -> bool:
    """Return whether a request can pay for its expiry."""
    return request.gas_reserve >= (EXPIRE_GAS + request.callback_gas) * base_fee
