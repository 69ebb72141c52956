"""Choose the long values with which each layer begins, so that they travel once if other globals change."""

from __future__ import annotations

import sys
from collections.abc import Iterable

from noria.native.image.history import History
from noria.native.image.origins import PicklePurpose, TransferMode, namespace
from noria.native.image.plan import ImageContents, ImagePlan, ModuleVariable
from noria.native.image.sink import PickleChunk
from noria.native.pickling import Parcel
from noria.native.values.packing import FILES_MAX, PIECE_BYTES, is_framed
from noria.native.values.plain import long_plain_values


def long_globals(
    plan: ImagePlan, found: ImageContents, chunks: list[PickleChunk], history: History, *, is_resumed: bool
) -> list[list[object]]:
    """Return the values for each layer of `history`, and then for the passing one.

    `found` and `chunks` are from the first pass. They do not affect a kept layer's values, because a jail
    drops the layer's state if its bytes change. An image that is only hashed keeps its order.
    """
    is_short = sum(map(len, filter(is_framed, chunks))) < PIECE_BYTES
    is_complete = all(map(set(found.variables).issuperset, history))
    if plan.origins.purpose is not PicklePurpose.CALL or (is_short and is_complete):
        return [[] for _ in range(len(history) + 1)]
    visited: set[int] = set()
    layers = []
    for holders in *(_values_of(layer, plan) for layer in history), found.values:
        long = long_plain_values(holders, plan.origins, visited)[:FILES_MAX]
        # These values become files, and a later run finds a running call only if its files are equal.
        layers.append([value for value in long if not (is_resumed and _may_vary(value, plan))])
    return layers


def _values_of(variables: Iterable[ModuleVariable], plan: ImagePlan) -> list[object]:
    return [
        namespace(sys.modules.get(one.module)).get(one.name)
        for one in sorted(variables)
        if one not in plan.left_out and plan.way(one.module) is TransferMode.COPY
    ]


def _may_vary(value: object, plan: ImagePlan) -> bool:
    from noria.native.identity.set_orders import has_varying_set

    return has_varying_set(Parcel(value, "a global", plan.origins))
