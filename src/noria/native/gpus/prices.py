"""The price of a GPU that a client puts into a call.

It is part of the unit, because a call that reaches its time limit must cost exactly its fuel limit.
"""

from __future__ import annotations

from collections.abc import Sequence

from noria.market.messages import NativeOffer
from noria.native.calls import Call
from noria.native.shapes import shape_lack, shapes_of


def gpu_prices(machines: Sequence[NativeOffer], call: Call, replicas: int) -> list[int]:
    """Return the lowest price that enough suitable miners accept, and then the others that miners ask.

    Without any, the price is the least possible: the job then refuses the call, and never overpays.
    """
    asked = sorted(
        each.gpu_cores
        for each in machines
        if not shape_lack(shapes_of(each), call) and (call.command or call.python in each.pythons)
    )
    return list(dict.fromkeys([max(asked[:replicas], default=1), *asked]))
