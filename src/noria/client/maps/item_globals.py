"""Copy the code and the globals that a map's items lead to when the map begins, as its function is copied.

A unit is encoded when its turn comes, since the size of a chunk follows from earlier units. Its items would
then bring the globals of that moment, while a process pool's workers keep those of the start. So the map
encodes an item of each kind at once, and adds what that brings to the function. A later unit refers to it.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from types import FunctionType
from typing import Any, Final

from noria.client.maps.item_search import is_users_code, strings_in, with_new_code
from noria.client.survey import is_own_module
from noria.functions.capture.dependencies import bind
from noria.functions.capture.graph import FunctionCapture
from noria.functions.captured import STANDARD, Call, CapturedFunction
from noria.work.errors import ArchiveTooLarge
from noria.work.guest.kinds import UnencodableValue

NAME_BATCH: Final = 1024
"""So many strings are looked up at once. They fit into `survey.SEARCHED_BYTES`."""
LABEL: Final = "an item of the map"


def with_item_globals(captured: CapturedFunction, items: Sequence[tuple[Any, ...]]) -> CapturedFunction:
    """Return the function together with what its items lead to, or itself if they lead to nothing.

    It raises the errors of `capture` if these cannot be sent together.
    """
    calls = [call for item in with_new_code(items) for call in _encoded(captured, item)]
    if captured.computes_names or any(call.computes_names for call in calls):
        strings = strings_in(items)
        code = _code_of(calls)
        for first in range(0, len(strings), NAME_BATCH):
            calls += _encoded(captured, [*strings[first : first + NAME_BATCH], *code])
    bound = {key: names for call in calls for key, names in call.bound.items()}
    if not (code := _code_of(calls)) and not bound:
        return captured

    def add(graph: FunctionCapture) -> None:
        for one in code:
            graph.visit(one, LABEL)
        for (home, name), names in bound.items():
            if graph.namespaces.setdefault(home, names) is names:
                # Only a package's global may be left out. The user's own moves to a file if it is large.
                graph.lenient = not is_own_module(home)
                bind(graph, names, home, name, LABEL)
        graph.lenient = True

    needs_science = any(call.runtime != STANDARD.runtime for call in calls)
    return captured.extended(add, needs_science=needs_science)


def _encoded(captured: CapturedFunction, values: Sequence[object]) -> list[Call]:
    # The unit of such an item raises the error again, in place of its result.
    with suppress(UnencodableValue, ArchiveTooLarge):
        return [captured.probe(values)]
    return []


def _code_of(calls: list[Call]) -> list[object]:
    """Return the user's functions and classes in these calls. A closure's data belongs to its own item."""
    sent = {id(one): one for call in calls for part in call.code.arguments for one in part.values()}
    own = filter(is_users_code, sent.values())
    return [one for one in own if type(one) is not FunctionType or "<locals>" not in one.__qualname__]
