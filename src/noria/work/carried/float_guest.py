"""Observe whether a check such as `np.errstate` would have had anything to report.

WebAssembly has no status flags, so the patches send a notice for each such check, which fails the call. This
holds the notice back until an operation gives a value that a flag may have accompanied, such as infinity.
The checks of integers need no flags, and work.

Units carry it in compiled form. After a change, run ``python -m noria.functions.preludes.patch_code``.
"""

import sys
from typing import Any

TOOL = 3
"""A number of `sys.monitoring` that is reserved for nothing. Other guests take the 4."""
CHECK = " has no effect on floating-point"
OPERATORS = ("add", "sub", "mul", "truediv", "floordiv", "mod", "pow", "divmod")
SHRINKING = ("multiply", "divide", "square", "power", "float_power", "exp", "exp2", "ldexp", "reciprocal")
"""The ufuncs whose result is zero only by an underflow, unless an operand is zero."""

np: Any = sys.modules.get("numpy")
patches: Any = sys.modules.get("noria_patches")
held: dict[str, None] = {}
senders: list[Any] = []


def watch() -> None:
    """Hold back the notices of checks until the unit ends, also that of the script's own `np.seterr`."""
    if not senders:
        senders.append(patches.notices.warn)
        patches.notices.warn = lambda text: _hold(text) if CHECK in text else senders[0](text)
    for text in [text for text in patches.notices._texts if CHECK in text]:
        del patches.notices._texts[text]
        _hold(text)


def _hold(text: str) -> None:
    if not held:
        _observe_operations()
    held[text] = None


def _observe_operations() -> None:
    ufuncs = [one for one in vars(np).values() if type(one) is np.ufunc and one.types[0][-1] != "?"]
    patches.ufuncs.intercept(*ufuncs)
    # The patches already lead ufuncs, reductions, products and casts through these three functions.
    monitoring = vars(sys)["monitoring"]
    monitoring.use_tool_id(TOOL, "noria floats")
    monitoring.register_callback(TOOL, monitoring.events.PY_RETURN, _on_return)
    for function in (patches.ufuncs.call, np.ufunc.reduce, np.ndarray.astype):
        monitoring.set_local_events(TOOL, function.__code__, monitoring.events.PY_RETURN)
    for kind in dict.fromkeys(np.sctypeDict.values()):
        for name in OPERATORS if issubclass(kind, np.number) and kind is not np.timedelta64 else ():
            for method in (f"__{name}__", f"__r{name}__"):
                patches.memory.set_attribute(kind, method, _observed(getattr(kind, method), method))


def _observed(plain: Any, name: str) -> Any:
    """Wrap an operator of scalars, which use no ufuncs."""

    def operator(*operands: Any) -> Any:
        result = plain(*operands)
        # The usual number takes a short way.
        if not (type(result) is np.float64 and 1e-300 < abs(result) < 1e300):
            _judge("multiply" if "mul" in name or "div" in name or "pow" in name else "", result, operands)
        return result

    return operator


def _on_return(_code: Any, _offset: int, result: Any) -> None:
    variables = sys._getframe(1).f_locals
    ufunc = variables.get("ufunc")
    operands = variables["args"][: ufunc.nin] if ufunc else ()
    _judge(ufunc.__name__ if ufunc else "", result, operands)
    if getattr(variables.get("self"), "ndim", 0) and result.dtype.kind in "iu":
        _judge("", variables["self"], ())


def _judge(name: str, result: Any, operands: Any) -> None:
    for part in result if type(result) is tuple else (result,):
        values = np.asarray(part if isinstance(part, (np.ndarray, np.generic)) else False)
        if values.dtype.kind not in "fc":
            continue
        if np.isnan(values).any():
            _report("invalid")
        if np.isinf(values).any():
            _report("divide", "over")
        if name in SHRINKING and np.geterr()["under"] != "ignore":
            is_tiny = abs(values) < np.finfo(values.dtype).tiny
            for operand in operands:
                is_tiny = is_tiny & (np.asarray(operand) != 0)
            if is_tiny.any():
                _report("under")


def _report(*kinds: str) -> None:
    """Send the notices if the present mode for one of these errors could change the call's result."""
    quiet = ("ignore", "print") if any("filter" in text for text in held) else ("ignore", "print", "warn")
    modes = np.geterr()
    if any(modes[kind] not in quiet for kind in kinds):
        for text in held:
            senders[0](text)
