"""Functions that break a group's jobs on purpose."""

from noria.market.requester.lifecycle import patience
from noria.market.requester.vouchers import VoucherLedger


def lost_vouchers_are_forgotten() -> None:
    VoucherLedger.beside = lambda *_: 0


def nothing_is_repeated() -> None:
    patience.WAIT_SECONDS = 0


def pauses_never_end() -> None:
    patience.next_pause = lambda _: 10**6


VARIANTS = {
    each.__name__: each for each in (lost_vouchers_are_forgotten, nothing_is_repeated, pauses_never_end)
}
