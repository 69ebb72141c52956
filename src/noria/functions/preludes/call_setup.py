"""What an executor prepares in a worker before its calls: environment variables and an initializer."""

from __future__ import annotations

import inspect
import os
import sys
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from types import FunctionType, MethodType
from typing import Final

from noria.functions.capture.recipes import FreshLock
from noria.primitives.differences import NOTHING_ALLOWED, Allowed, AllowOption
from noria.primitives.errors import InvalidOption
from noria.primitives.system.environment import ENV_BYTES_MAX, ENV_COUNT_MAX


@dataclass(frozen=True, slots=True)
class CallSetup:
    """The validated options ``env``, ``secrets``, ``initializer``, ``initargs`` and ``allow``.

    Attributes
    ----------
    env
        The names and values of the variables, sorted by name. They include the secrets.
    secret_names
        The variables whose values no fingerprint may cover. Only native calls have any.
    """

    env: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    initializer: Callable[..., object] | None = None
    initargs: tuple[object, ...] = ()
    secret_names: frozenset[str] = frozenset()
    allowed: Allowed = NOTHING_ALLOWED

    @property
    def secrets(self) -> dict[str, str]:
        """The secret variables with their values."""
        return {name: value for name, value in self.env if name in self.secret_names}

    def with_variables(self, env: Mapping[str, str] | None, secrets: Mapping[str, str] | None) -> CallSetup:
        """Return a copy with further variables and secrets, or raise `InvalidOption` or `TypeError`."""
        plain = {} if env is None else dict(_variables(env))
        hidden = {} if secrets is None else dict(_variables(secrets, "secrets"))
        secret_names = self.secret_names.union(hidden)
        plain_names = (dict(self.env).keys() - self.secret_names) | plain.keys()
        if both := plain_names & secret_names:
            raise InvalidOption("secrets", f"and env both have {min(both)}: remove it from one of them")
        # The limits hold for all variables together.
        merged = _variables(dict(self.env) | plain | hidden, "env with secrets" if secret_names else "env")
        return replace(self, env=merged, secret_names=secret_names)


NO_SETUP: Final = CallSetup()


def call_setup(
    env: Mapping[str, str] | None,
    initializer: Callable[..., object] | None,
    initargs: Iterable[object],
    allow: AllowOption = (),
) -> CallSetup:
    """Validate an executor's options, or raise `InvalidOption` or `TypeError`."""
    if initializer is not None and not callable(initializer):
        raise TypeError(f"initializer must be a function, not {initializer!r:.40}")
    lazy = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
    if type(initializer) is FunctionType and any(is_lazy(initializer) for is_lazy in lazy):
        raise TypeError(
            "initializer must be a plain function: an async function or a generator would not run"
        )
    if isinstance(initargs, str | bytes | Mapping) or not isinstance(initargs, Iterable):
        raise TypeError(f"initargs must be a tuple, such as (value,), not {initargs!r:.40}")
    arguments = tuple(initargs)
    if arguments and initializer is None:
        raise InvalidOption("initargs", "needs an initializer: add one, or remove initargs")
    if _shares_lock_of_bars(initializer):
        initializer = None
        arguments = ()
    variables = () if env is None else _variables(env)
    return CallSetup(variables, initializer, _with_own_locks(arguments), allowed=Allowed.of(allow))


def _with_own_locks(arguments: tuple[object, ...]) -> tuple[object, ...]:
    """Replace the lock of tqdm's bars. Any other lock may guard something that calls do share."""
    bar = getattr(sys.modules.get("tqdm.std"), "tqdm", None)
    if bar is None:
        return arguments
    # Each kind of bar, such as that of `tqdm.auto`, may have a lock of its own.
    kinds = [bar]
    for kind in kinds:
        kinds.extend(kind.__subclasses__())
    locks = {id(kind._lock) for kind in kinds if getattr(kind, "_lock", None) is not None}
    return tuple(FreshLock() if id(one) in locks else one for one in arguments)


def _shares_lock_of_bars(initializer: object) -> bool:
    """Whether this is ``tqdm.set_lock``. No lock can be sent, and calls share no terminal that needs one."""
    bar = getattr(sys.modules.get("tqdm.std"), "tqdm", None)
    return (
        bar is not None and type(initializer) is MethodType and initializer.__func__ is bar.set_lock.__func__
    )


def _variables(env: Mapping[str, str], option: str = "env") -> tuple[tuple[str, str], ...]:
    # No message shows a value, because it may be a secret.
    if env is os.environ:
        raise InvalidOption(option, "would show all your variables to miners: name those that calls need")
    if not isinstance(env, Mapping):
        raise TypeError(
            f'{option} must be a dictionary, such as {{"MODE": "fast"}}, not a {type(env).__name__}'
        )
    for name, value in env.items():
        if not isinstance(name, str) or not name or "=" in name or not name.isprintable():
            raise InvalidOption(option, "needs names that are printable text without '=': correct the name")
        if not isinstance(value, str):
            raise TypeError(f"{option}[{name!r}] must be text, not {type(value).__name__}: {_as_text(value)}")
        if "\0" in value or value != value.encode(errors="replace").decode():
            # An argument is stored, so it is no place for a secret.
            remedy = "encode it, for example as Base64" if option == "secrets" else "pass it as an argument"
            raise InvalidOption(option, f"has a NUL or invalid Unicode in {name}: {remedy}")
    size = sum(len(name.encode()) + len(value.encode()) for name, value in env.items())
    if len(env) > ENV_COUNT_MAX or size > ENV_BYTES_MAX:
        limit = f"{ENV_COUNT_MAX} variables and {ENV_BYTES_MAX >> 10} KiB"
        raise InvalidOption(option, f"has at most {limit}: pass large values as arguments or files")
    return tuple(sorted((str(name), str(value)) for name, value in env.items()))


def _as_text(value: object) -> str:
    """Return the remedy for a value that is not text. ``str()`` would garble None and bytes."""
    if value is None:
        return "if it comes from your environment, set it there, or else leave it out"
    return "use .decode()" if isinstance(value, bytes | bytearray) else "use str()"
