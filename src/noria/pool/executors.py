"""Choose a pool's executor from its keywords, and say what differs between the executors' maps."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from types import FunctionType
from typing import Any

from noria.client.dispatch.dispatcher import CallDispatcher
from noria.client.dispatch.options import FREE, JAILS
from noria.client.job.corrections import refuse_audit
from noria.client.trust import LocalTrust
from noria.functions.capture.large.repeats import share_objects
from noria.functions.capture.state.changeable import FIXED
from noria.native.backend import NativeBackend
from noria.native.opening import AnyExecutor, chosen_kind, open_executor
from noria.primitives.errors import InvalidOption
from noria.work.guest.encoder import SCALARS


def pool_executor(
    processes: int | None,
    initializer: Callable[..., object] | None,
    initargs: Iterable[object],
    *,
    native: bool = False,
    local: bool = False,
    executor: object = None,
    **options: Any,
) -> AnyExecutor:
    """Return a new executor, or a view on the given one. `Pool` documents the arguments and errors.

    A view shares the executor's job, budget and workers, but has its own copy of the options, and its
    ``shutdown`` ends only its own calls. So the pool can change and close it without affecting the original.
    """
    if executor is not None:
        given = {"initializer": initializer, "native": native, "local": local}
        return _view_on(executor, [*(name for name, value in given.items() if value), *options])
    if initializer is not None:
        options |= {"initializer": initializer, "initargs": initargs}
    if local:
        # No stranger takes part, and a process pool unpickles its workers' results too.
        options.setdefault("trust_results", LocalTrust())
    else:
        # An audit may correct a result after its delivery, but a pool cannot take a result back.
        refuse_audit("a pool", options.get("audit"))
    return open_executor(chosen_kind(native=native, local=local), options | {"max_workers": processes})


def _view_on(executor: object, others: list[str]) -> AnyExecutor:
    if not isinstance(executor, AnyExecutor):
        kinds = "an Executor, a LocalExecutor or a NativeExecutor"
        raise TypeError(f"executor must be {kinds}, not {executor!r:.60}")
    if others:
        raise InvalidOption(others[0], "cannot go with executor=, which has its own options: set it there")
    refuse_audit("a pool", dispatcher_of(executor).backend.audit)
    return executor.options()


def dispatcher_of(executor: AnyExecutor) -> CallDispatcher[Any]:
    """Return what schedules an executor's calls."""
    return executor._dispatcher


def separates_parts(executor: AnyExecutor, function: object, arguments: tuple[object, ...]) -> bool:
    """Return whether an argument is a part of a function's bound values, and would arrive as another copy.

    A process pool pickles both together, so that the nodes in ``map(graph.degree, graph.nodes)`` are the
    graph's own. The sandbox does the same, but a jail gets the function once for all calls. The bound values
    are those that a method, a `functools.partial` or a callable object holds.
    """
    # The test for a plain function only saves the search through all arguments. `share_objects` never looks
    # at such a function's closure, defaults or globals, so it would find nothing.
    if dispatcher_of(executor).backend.kind not in JAILS or type(function) is FunctionType:
        return False
    return not SCALARS.issuperset(map(type, arguments)) and share_objects([arguments, (function,)])


def streams_chunks(executor: AnyExecutor, function: object) -> bool:
    """Return whether short calls of ``imap`` may share units.

    Timing shapes such chunks, so a resumed run could not seek their units at the miners, and they would tell
    a miner about confidential calls.
    """
    backend = dispatcher_of(executor).backend
    if backend.default_chunksize(0) or backend.calls.run is not None or backend.calls.files.is_confidential:
        return False
    if isinstance(backend, NativeBackend):
        # As in a process pool, this limit counts single items.
        return not backend.native.units_per_process
    # A process pool gives each call new bound values, but the calls of a sandbox's unit may share them.
    return _is_fixed(function)


def _is_fixed(value: Any) -> bool:
    if type(value) is partial:
        value = value.func, *value.args, *value.keywords.values()
    return all(map(_is_fixed, value)) if type(value) is tuple else type(value) in (*FIXED, type)


def finishes_failed_maps(executor: AnyExecutor) -> bool:
    """Return whether a map's other calls go on after one has failed, as they do in a process pool.

    Their values are discarded then. So paid calls go on only if something else remains of them: the results
    that ``resume`` saves for a later run (``calls.run``), or the files that they write to an output folder.
    """
    backend = dispatcher_of(executor).backend
    calls = backend.calls
    is_free = backend.kind in FREE
    return is_free or calls.run is not None or calls.files.saves_files
