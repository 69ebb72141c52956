"""PyTorch's modes, such as `no_grad` and `autocast`. Each thread has its own.

Under `no_grad`, a script submits both calls that only infer and calls that train, since a process pool's
workers do not follow that mode. Only an error tells them apart, so the runner repeats the second kind.
"""

from __future__ import annotations

import importlib
import re
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, Final

DEVICES: Final = ("cpu", "cuda")
NO_GRADIENTS: Final = re.compile(
    r"does not require grad|doesn't require gradient|has requires_grad=False|(?i:inference tensor)"
)
"""PyTorch raises a plain `RuntimeError` in these cases, so only the text shows them."""
REMEDY: Final = "submit it outside that block"
NOT_REPEATED: Final = (
    "This call needs gradients, but was submitted under torch.no_grad() or inference_mode(), which reach "
    f"calls since release 0.7.0. It cannot run again with them, because {{}}: {REMEDY}"
)
CAUSES_MAX: Final = 16
"""A chain of exceptions may be a cycle."""


def current() -> dict[str, Any]:
    """Return this thread's modes that differ from the defaults."""
    torch: Any = sys.modules.get("torch")
    modes: dict[str, Any] = {}
    # PyTorch may be absent or half imported.
    with suppress(AttributeError):
        if torch.is_inference_mode_enabled() or not torch.is_grad_enabled():
            modes.update(inference=torch.is_inference_mode_enabled(), grad=torch.is_grad_enabled())
        for device in DEVICES:
            if (kind := _autocast_type(torch, device)) is not None:
                modes[device] = str(kind).removeprefix("torch.")
    return modes


def autocasting(modes: dict[str, Any]) -> dict[str, Any]:
    """Return those modes that change the precision of results."""
    return {device: modes[device] for device in DEVICES if device in modes}


@contextmanager
def applied(modes: dict[str, Any]) -> Iterator[None]:
    """Give a unit's calls the client's modes."""
    torch: Any = importlib.import_module("torch") if modes else None
    with ExitStack() as stack:
        if "grad" in modes:
            stack.enter_context(torch.inference_mode(modes["inference"]))
            stack.enter_context(torch.set_grad_enabled(modes["grad"]))
        for device, kind in autocasting(modes).items():
            stack.enter_context(torch.autocast(device, getattr(torch, kind)))
        yield


def lacks_gradients(error: BaseException | None) -> bool:
    """Return whether an error, or one that led to it, may come from `no_grad` or `inference_mode`."""
    for _ in range(CAUSES_MAX):
        if error is None:
            break
        if isinstance(error, RuntimeError) and NO_GRADIENTS.search(str(error)):
            return True
        error = error.__cause__ or error.__context__
    return False


@contextmanager
def failed_backward_passes() -> Iterator[list[str]]:
    """Collect the errors of backward passes without gradients, because a call may catch and hide them."""
    # `backward` and `grad` both end in this function, under whatever name they were imported.
    name = "_engine_run_backward"
    autograd = vars(importlib.import_module("torch.autograd"))
    run: Any = autograd.get(name)
    failures: list[str] = []

    def watched(*positional: Any, **named: Any) -> Any:
        try:
            return run(*positional, **named)
        except RuntimeError as error:
            if lacks_gradients(error):
                failures.append(str(error))
            raise

    autograd[name] = watched
    try:
        yield failures
    finally:
        autograd[name] = run


def _autocast_type(torch: Any, device: str) -> object:
    if hasattr(torch, "get_autocast_dtype"):
        return torch.get_autocast_dtype(device) if torch.is_autocast_enabled(device) else None
    # Before version 2.4, each device has functions of its own.
    if device == "cpu":
        return torch.get_autocast_cpu_dtype() if torch.is_autocast_cpu_enabled() else None
    return torch.get_autocast_gpu_dtype() if torch.is_autocast_enabled() else None
