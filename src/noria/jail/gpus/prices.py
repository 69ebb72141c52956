"""The price of a GPU that a client puts into a call.

It is part of the unit, because a call that reaches its time limit must cost exactly its fuel limit.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from noria.jail.protocol.calls import Call
from noria.jail.protocol.shapes import shape_lack, shapes_of
from noria.market.messages import NativeOffer

UNASKED_CORES_MAX: Final = 128
"""Eight times the default price. `max_price` does not limit a GPU, so a dearer one needs `gpu_price`."""


def asked_gpu_prices(machines: Sequence[NativeOffer], call: Call) -> list[int]:
    """Return the price of each machine that suits a call, the lowest first."""
    return sorted(
        each.gpu_cores
        for each in machines
        if each.gpu_cores <= UNASKED_CORES_MAX
        and not shape_lack(shapes_of(each), call)
        and (call.command or call.python in each.pythons)
    )


def gpu_prices(machines: Sequence[NativeOffer], call: Call, replicas: int) -> list[int]:
    """Return the lowest price that enough suitable miners accept, and then the others that miners ask.

    Without any, the price is the least possible: the job then refuses the call, and never overpays.
    """
    asked = asked_gpu_prices(machines, call)
    return list(dict.fromkeys([max(asked[:replicas], default=1), *asked]))
