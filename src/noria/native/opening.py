"""Open the executor that the keywords of a `Pool` or of joblib's backend ask for."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final, TypeAlias

from noria.client.dispatch.options import ON_MINERS, ExecutorKind, options_of
from noria.client.local_executor import LocalExecutor
from noria.client.network_executor import Executor
from noria.native.executor import NativeExecutor

AnyExecutor: TypeAlias = Executor | LocalExecutor | NativeExecutor

CONSTRUCTORS: Final[dict[ExecutorKind, Callable[..., AnyExecutor]]] = {
    ExecutorKind.VERIFIED: Executor,
    ExecutorKind.LOCAL: LocalExecutor,
    ExecutorKind.NATIVE: NativeExecutor,
    ExecutorKind.LOCAL_NATIVE: NativeExecutor.local,
}


def chosen_kind(*, native: bool, local: bool) -> ExecutorKind:
    """Return the executor that these two keywords select."""
    if native:
        return ExecutorKind.LOCAL_NATIVE if local else ExecutorKind.NATIVE
    return ExecutorKind.LOCAL if local else ExecutorKind.VERIFIED


def ignored_options(kind: ExecutorKind) -> frozenset[str]:
    """Return the options of a job, such as its budget, that a program may keep beside ``local=True``."""
    # Whoever passes `detach` expects the calls to outlive the program.
    return options_of(ON_MINERS.get(kind, kind)) - options_of(kind) - {"detach"}


def open_executor(kind: ExecutorKind, options: Mapping[str, Any]) -> AnyExecutor:
    """Return a new executor, or raise what its constructor raises."""
    ignored = ignored_options(kind)
    return CONSTRUCTORS[kind](**{name: value for name, value in options.items() if name not in ignored})
