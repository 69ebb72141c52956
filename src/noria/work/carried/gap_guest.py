"""Observe a running call, and report where the sandbox has changed its result without an error.

`sys.monitoring` shows what the call really does, under whatever name, and replaces none of its objects. Units
carry this module in compiled form. After a change, run ``python -m noria.work.preludes.patch_code``.
"""

import builtins
import errno
import marshal
import sys
import time
import zlib
from types import FunctionType, MethodType
from typing import Any

TOOL = 5
"""The number that `sys.monitoring` reserves for optimisers, of which the sandbox has none."""
CAUSES_MAX = 8
"""Libraries wrap an error once or twice, and a chain of causes may be a cycle."""
HARMLESS = (StopIteration, IndexError, ZeroDivisionError, GeneratorExit, RecursionError, MemoryError)
HARNESSES = ("noria_guest.", "noria_work.")
CLOCKS = ("time", "monotonic", "perf_counter", "process_time", "clock_gettime")
FUEL_COUNTER = "perf_counter_ns"
"""The manual offers this clock to calls that mean to count fuel."""
MESSAGES = ("can't start new thread", "unsupported hash algorithm", "No username set in the environment")
"""The interpreter gives these gaps neither a class nor a number."""
IMPORTERS = ("importlib", "_frozen_importlib", "noria_")
CODECS = ("_decoder", "_encoder")
FORMATS = ("WEBP", "AVIF")
"""Pillow does not register these formats at all if it lacks their codecs."""
SENT_SECONDS = range(1_767_025_600, 1_767_225_600)
"""The sandbox gives sent files these times, one second apart. Its clock starts at their end."""
TIMES = {7: "st_atime", 8: "st_mtime", 9: "st_ctime"}
"""A file's status also has these times at these positions, in whole seconds."""

monitoring: Any = vars(sys).get("monitoring")
notices: dict[str, Any] = {}
watched: set[str] = set()
readings: set[Any] = set()
"""The places at which the present call has read a clock."""
judged: set[Any] = set()
"""The places whose readings decide nothing."""


def install(subjects: list[str]) -> None:
    """Watch ``errors``, ``clocks`` or ``times`` until the unit ends. Other subjects are `_is_progress`."""
    watched.update(subjects)
    monitoring.use_tool_id(TOOL, "noria")
    monitoring.register_callback(TOOL, monitoring.events.EXCEPTION_HANDLED, _on_handler)
    monitoring.register_callback(TOOL, monitoring.events.CALL, _on_call)
    events = monitoring.events.EXCEPTION_HANDLED if "errors" in watched else 0
    if "clocks" in watched:
        events |= monitoring.events.CALL
    monitoring.set_events(TOOL, events)
    if "times" in watched:
        status = __import__("os").stat_result
        status.__getitem__ = _status_item
        for index, name in TIMES.items():
            for form in name, f"{name}_ns":
                setattr(status, form, _watched_time(vars(status)[form], index))


def _status_item(status: Any, index: Any) -> Any:
    """Take a time from its attribute, which is watched and follows the real clock."""
    if type(index) is slice:
        return tuple([_status_item(status, one) for one in range(len(status))[index]])
    plain = tuple.__getitem__(status, index)
    return int(getattr(status, name) // 1) if (name := TIMES.get(index % len(status))) else plain


def _watched_time(plain: Any, index: int) -> property:
    """Report the use of a sent file's time. The same time in whole seconds has this `index` in a status."""

    def read(status: Any) -> Any:
        frame: Any = sys._getframe(1)
        while frame.f_globals is globals() or frame.f_globals.get("__name__") == "genericpath":
            frame = frame.f_back
        if tuple.__getitem__(status, index) in SENT_SECONDS and _is_sent(frame):
            _tell("time | ", frame)
        return plain.__get__(status)

    return property(read)


def _tell(finding: str, frame: Any) -> None:
    """Add a finding to the unit's one list of notices. `noria.work.results.gaps` words it."""
    file = frame.f_code.co_filename.rpartition("/")[2]
    text = f"gap: {finding} | {file}, line {frame.f_lineno} | {frame.f_globals.get('__name__')} | "
    if "noria_patches" in sys.modules:
        sys.modules["noria_patches"].notices.warn(text)
    elif "_noria_warn" in vars(builtins):
        vars(builtins)["_noria_warn"](text)
    else:
        if not notices:
            exec(marshal.loads(zlib.decompress(globals()["NOTICES"])), notices)
        notices["warn"](text)


def _is_own(frame: Any) -> bool:
    # Only the modules that steps build have the module itself under this name, and not its dictionary.
    names = frame.f_globals
    return names.get("__builtins__") is builtins and not str(names.get("__name__")).startswith("noria_")


def _is_sent(frame: Any) -> bool:
    """Return whether a frame runs the user's code, or a sent package that has finished its imports."""
    return _is_own(frame) or (frame.f_code.co_filename.startswith("/sent/") and not _is_importing())


def _is_importing() -> bool:
    return bool(sys.modules["_frozen_importlib"]._module_locks)


def _on_handler(_code: Any, _offset: int, error: Any) -> None:
    kind = type(error)
    # Loops catch errors by the million, so the usual ones cost no further call.
    if kind in HARMLESS:
        return
    if kind in (KeyError, ValueError) and error.__traceback__ and not error.__traceback__.tb_next:
        return
    frame = sys._getframe(1)
    # The runtime's own libraries probe for features, and have fallbacks.
    if not _is_sent(frame):
        return
    for _ in range(CAUSES_MAX):
        if finding := _gap_of(error) or _lack_of(error, frame):
            _tell(finding, frame)
            return
        error = error.__cause__
        if error is None:
            return


def _gap_of(error: Any) -> str:
    """Return the finding for an error that a gap of the runtime has caused, and otherwise an empty text."""
    kind = type(error)
    if kind is AttributeError and type(error.obj) is type(sys):
        module = str(vars(error.obj).get("__name__"))
        if module == "PIL._imaging" and str(error.name).endswith(CODECS):
            return f"error | Pillow's {error.name.replace('_', ' ')}"
        return f"name | {module}.{error.name}" if module in sys.stdlib_module_names else ""
    if kind is OSError and error.errno in (errno.ENOSYS, errno.ENOTSUP):
        return f"error | a system call ({error.strerror})"
    text = error.args[0] if kind in (RuntimeError, ValueError, OSError, KeyError) and error.args else None
    if type(text) is str and text.startswith(MESSAGES):
        return f"error | a feature ({text})"
    return _gap_of_library(error)


def _lack_of(error: Any, handler: Any) -> str:
    """Return the finding for a method or import that was not sent, or a module that a package needs."""
    if type(error) is ImportError and str(error).startswith("the optional module "):
        return f"import | {error}"
    if type(error) is ImportError and str(error).startswith("the method "):
        method, found, _ = str(error).partition(" was not sent")
        return f"error | {method}" if found else ""
    # A package that catches such an error itself has a fallback.
    if type(error) is not ModuleNotFoundError or not _is_own(handler):
        return ""
    entry = error.__traceback__
    while entry and not entry.tb_frame.f_code.co_filename.startswith("/sent/"):
        entry = entry.tb_next
    return f"module | {error.name}" if entry else ""


def _gap_of_library(error: Any) -> str:
    last = error.__traceback__
    if not last:
        return ""
    while last.tb_next:
        last = last.tb_next
    module = str(last.tb_frame.f_globals.get("__name__"))
    # The capture has already warned of the user's own imports.
    if isinstance(error, ImportError) and not (_is_sent(last.tb_frame) or module.startswith(IMPORTERS)):
        return f"error | a package that {module} needs"
    if module != "PIL.Image":
        return ""
    # `open` collects why it has passed over a format that it recognised, and `save` fails to find a writer.
    reasons = (
        f"{last.tb_frame.f_locals.get('warning_messages', '')} {error if type(error) is KeyError else ''}"
    )
    return next((f"error | Pillow's codec for {name}" for name in FORMATS if name in reasons), "")


def _on_call(_code: Any, _offset: int, function: Any, _first: Any) -> Any:
    """Look at a call. A place that calls something else is switched off, and then runs at full speed."""
    frame = sys._getframe(1)
    if "clocks" in watched and _is_clock(function) and _is_sent(frame):
        return monitoring.DISABLE if _note_reading(frame) else None
    return monitoring.DISABLE


def _is_clock(function: Any) -> bool:
    # `clock_guest` replaces some built-in functions with static and class methods.
    if type(function) not in (type(len), staticmethod, MethodType, FunctionType):
        return False
    name = getattr(function, "__name__", "")
    if function is vars(time).get(name):
        return name.removesuffix("_ns") in CLOCKS and name != FUEL_COUNTER
    return name in ("now", "utcnow") and function.__module__ in (None, "datetime")


def _note_reading(frame: Any) -> bool:
    """Report a call that polls the clock. Return True if this place needs no further watching."""
    place = []
    outermost = caller = frame
    while caller and not str(caller.f_globals.get("__name__")).startswith(HARNESSES):
        if _is_sent(caller):
            outermost = caller
            place.append((id(caller.f_code), caller.f_lasti))
        caller = caller.f_back
    # A chunk has many calls. This flag marks the present one: to hold its frame would keep its data alive.
    if outermost.f_trace_lines:
        outermost.f_trace_lines = False
        readings.clear()
    # A call that measures its duration reads the clock at two places.
    is_repeated = tuple(place) in readings
    # A budget may be spent at its first test.
    is_tested = bool(readings) and not is_repeated and _is_in_condition(frame)
    readings.add(tuple(place))
    # Packages also poll the clock for their progress bars and statistics.
    if not (is_tested or (is_repeated and _is_own(frame))) or tuple(place) in judged:
        return False
    if is_tested or _is_compared(frame):
        _tell("clock | ", frame)
        return True
    # A unit has room for only a few notices, and a graver one may follow.
    if not judged:
        _tell("poll | ", frame)
    judged.add(tuple(place))
    # Another caller may use a returned reading for a budget.
    return not _returns(_steps_by_line(frame)[frame.f_lineno])


def _is_progress(frame: Any, line: int) -> bool:
    """Return whether `preludes.gaps` has found that this line only decides whether to print."""
    return f"{frame.f_code.co_filename.rpartition('/')[2]!a}:{line}".replace(" ", "") in watched


def _steps_by_line(frame: Any) -> dict[Any, list[Any]]:
    import dis

    lines: dict[Any, list[Any]] = {}
    for step in dis.get_instructions(frame.f_code):
        lines.setdefault(step.positions and step.positions.lineno, []).append(step)
    return lines


def _returns(steps: list[Any]) -> bool:
    return any(step.opname == "RETURN_VALUE" for step in steps)


def _is_compared(frame: Any) -> bool:
    """Return whether a function compares what its present line computes, as it does with a time budget."""
    lines = {line: steps for line, steps in _steps_by_line(frame).items() if not _is_progress(frame, line)}

    def names(steps: list[Any], action: str) -> set[Any]:
        # One instruction may name two variables.
        values = (step.argval for step in steps if action in step.opname and "CONST" not in step.opname)
        return {name for value in values for name in (value if type(value) is tuple else (value,))} - {None}

    reached = lines.pop(frame.f_lineno, [])
    if _returns(reached) and _is_own(caller := frame.f_back):
        is_used = not _is_progress(caller, caller.f_lineno)
        return is_used and (bool(names(reached, "COMPARE_OP")) or _is_compared(caller))
    while users := [one for one in lines if names(lines[one], "LOAD") & names(reached, "STORE")]:
        reached += [step for one in users for step in lines.pop(one)]
    return bool(names(reached, "COMPARE_OP"))


def _is_in_condition(frame: Any) -> bool:
    code = frame.f_code
    ends = (end for start, end, _ in code.co_lines() if start <= frame.f_lasti < end)
    end = 0 if _is_progress(frame, frame.f_lineno) else next(ends)
    return any(frame.f_lasti < branch < end for branch, _, _ in code.co_branches())


if "SUBJECTS" in globals():
    install(globals()["SUBJECTS"].decode().split())
