"""Observe a running call, and report where the sandbox has changed its result without an error.

`sys.monitoring` shows what the call really does, under whatever name, and replaces none of its objects. Units
carry this module in compiled form. After a change, run ``python -m noria.work.preludes.patch_code``.
"""

import builtins
import errno
import marshal
import sys
import zlib
from typing import Any

TOOL = 5
"""The number that `sys.monitoring` reserves for optimisers, of which the sandbox has none."""
CAUSES_MAX = 8
"""Libraries wrap an error once or twice, and a chain of causes may be a cycle."""
HARMLESS = (StopIteration, IndexError, ZeroDivisionError, GeneratorExit, RecursionError, MemoryError)
MESSAGES = ("can't start new thread", "unsupported hash algorithm", "No username set in the environment")
"""The interpreter gives these gaps neither a class nor a number."""
IMPORTERS = ("importlib", "_frozen_importlib", "noria_")
CODECS = ("_decoder", "_encoder")
FORMATS = ("WEBP", "AVIF")
"""Pillow does not register these formats at all if it lacks their codecs."""

monitoring: Any = vars(sys).get("monitoring")
notices: dict[str, Any] = {}
watched: set[str] = set()


def install(subjects: list[str]) -> None:
    """Watch ``errors`` until the unit ends."""
    watched.update(subjects)
    monitoring.use_tool_id(TOOL, "noria")
    monitoring.register_callback(TOOL, monitoring.events.EXCEPTION_HANDLED, _on_handler)
    events = monitoring.events.EXCEPTION_HANDLED if "errors" in watched else 0
    monitoring.set_events(TOOL, events)


def _tell(finding: str, frame: Any) -> None:
    """Add a finding to the unit's one list of notices. `noria.work.results.gaps` words it."""
    file = frame.f_code.co_filename.rpartition("/")[2]
    text = f"gap: {finding} | {file}, line {frame.f_lineno} | "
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
        if finding := _gap_of(error):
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


if "SUBJECTS" in globals():
    install(globals()["SUBJECTS"].decode().split())
