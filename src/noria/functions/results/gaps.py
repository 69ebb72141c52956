"""Tell the user what the preludes `gap_guest` and `tie_guest` have observed, or a traceback shows."""

from __future__ import annotations

import re
import sys
from collections.abc import Container
from contextlib import suppress
from importlib.machinery import PathFinder
from typing import Final

from noria.functions.capture.origins import GuestModules, ImportNotSent, Origin, origin_of
from noria.primitives.differences import Allowed

GAP: Final = "gap: "
NATIVE: Final = "use NativeExecutor or Pool(native=True)"
OPTIONAL: Final = re.compile(r"the optional module ([\w.]{1,100}) was not sent")
"""The error of a placeholder of `import_guest`."""
PILLOW_FRAME: Final = r'\.zip/PIL/Image\.py", line \d{1,9}, in '
"""Only the runtime keeps its libraries in an archive, so a native call's traceback does not match."""
CONVERT: Final = f"convert the images to PNG, or {NATIVE}"
ADVICE: Final = {
    rf"{PILLOW_FRAME}(_get(de|en)coder\nAttributeError|save\nKeyError: '(?i:\.?(webp|avif))')": (
        f"The sandbox's Pillow lacks this codec: {CONVERT}"
    ),
    rf"{PILLOW_FRAME}open\nPIL\.UnidentifiedImageError": (
        f"The sandbox's Pillow does not know WebP and AVIF. If this file opens on your machine, {CONVERT}"
    ),
    r"\.zip/pickle\.py.{,40}\nModuleNotFoundError: No module named 'pyarrow'"
    r"|\.zip/pandas/.{,80}\nImportError: (`Import pyarrow`|Unable to find a usable engine)": (
        "The sandbox has no PyArrow. pandas needs it for Parquet and Feather, and for a pickle that was "
        "written with PyArrow installed. Read and write such files on your machine and pass the tables, or "
        f"{NATIVE}"
    ),
}
"""By the pattern of the traceback in which a library of the runtime meets a gap."""


def advice_on_gap(traceback: str) -> str:
    """Return the note for a call's error, or an empty text if no known gap explains it."""
    return next((advice for pattern, advice in ADVICE.items() if re.search(pattern, traceback)), "")


def check_import(module: str, allowed: Allowed) -> None:
    """Fail a call that has used the placeholder of a module."""
    allowed.check(
        ImportNotSent,
        f"a call uses {module}, which it imports inside `try` and which cannot be sent, so it could only "
        f"take its fallback: name it in packages= if it is pure Python, or {NATIVE}",
    )


def fails_call(notice: str, own: Container[str] = ()) -> bool:
    """Return whether a gap has changed the course of the user's own code. A library has its fallbacks."""
    match notice.removeprefix(GAP).split(" | "):
        case ["name" | "error" | "module" | "clock" | "time", _, _, *rest]:
            module = rest[0] if len(rest) > 1 else "__main__"
            is_project = module in sys.modules and origin_of(module, GuestModules()) is Origin.PROJECT
            return is_project or module in own
    return False


def warning_of_gap(notice: str) -> str:
    """Return the warning for an untrusted notice, or an empty text if it deserves none."""
    match notice.removeprefix(GAP).split(" | "):
        case ["name", name, *_] if _is_missing_here(name):
            return ""
        case ["module", name, *_] if not is_here(name):
            return ""
        case ["module", name, place, *_]:
            return (
                f"a package needed {name}, which the sandbox lacks, and a call has caught the error, so its "
                f"result may differ from this machine's: add it to packages= if it is pure Python, or "
                f"{NATIVE} [used by {place}]"
            )
        case ["name" | "error", what, place, *_]:
            return (
                f"the sandbox lacks {what}, and a call has caught the error, so its result may differ from "
                f"this machine's: do without it, or {NATIVE} [used by {place}]"
            )
        case ["clock" | "poll", _, place, *_]:
            return (
                "a call keeps reading the clock, which counts fuel in the sandbox. Durations are much longer "
                "than real ones, so a time budget buys far fewer steps: count the steps instead, or "
                f"{NATIVE} [used by {place}]"
            )
        case ["time", _, place, *_]:
            return (
                "a call uses the time of a sent file, but such times follow the order of the files' names: "
                f"read the times on your machine and pass them as arguments, or {NATIVE} [used by {place}]"
            )
        case ["ties", _, place, *_]:
            return (
                "a call sorts equal numbers, which the sandbox may leave in another order than this machine: "
                f'pass kind="stable" to get the same order everywhere [used by {place}]'
            )
    return notice


def is_here(module: str) -> bool:
    """Whether this machine has a module. No code runs to find that out."""
    parent = module.rpartition(".")[0]
    path = getattr(sys.modules.get(parent), "__dict__", {}).get("__path__", ()) if parent else None
    with suppress(ValueError, OSError, KeyError):
        return module in sys.modules or (
            module.replace(".", "").isidentifier() and PathFinder.find_spec(module, path) is not None
        )
    return False


def _is_missing_here(name: str) -> bool:
    """Return whether this interpreter would raise the same error. A miner's word imports nothing."""
    module, _, attribute = name.partition(".")
    return module in sys.modules and attribute not in dir(sys.modules[module])
