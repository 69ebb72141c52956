"""Report a call that sorts equal numbers with an unstable algorithm.

Native NumPy sorts with the processor's vector instructions, which leave ties in another order. Units carry
this module in compiled form. After a change, run ``python -m noria.work.preludes.patch_code``.
"""

import builtins
import sys
from typing import Any

LIBRARIES = ("numpy.", "pandas.")
SORTS = ("argsort", "sort_values", "sort_index")
"""These give the order of ties to their caller. Others, such as `np.unique`, only sort on the way."""
VECTOR_BYTES_MIN = 4
"""NumPy finds the order of narrower numbers in the same way on every processor."""


def install(patches: Any) -> None:
    """Watch `ndarray.argsort`, on which all of `SORTS` rest, until its first finding."""
    np = patches.memory.np
    plain = np.ndarray.argsort

    def argsort(array: Any, axis: Any = -1, kind: Any = None, *rest: Any, **options: Any) -> Any:
        order = plain(array, axis, kind, *rest, **options)
        # NumPy reads only the first letter of "stable" and "mergesort".
        is_stable = options.get("stable") or str(kind)[0] in "sSmM"
        if is_stable or array.dtype.kind not in "iuf" or array.itemsize < VECTOR_BYTES_MIN or array.size < 2:
            return order
        frame = _asking_frame(sys._getframe(1))
        if frame and _has_ties(np, np.asarray(array), np.asarray(order), axis):
            patches.memory.set_attribute(np.ndarray, "argsort", plain)
            file = frame.f_code.co_filename.rpartition("/")[2]
            patches.notices.warn(f"gap: ties |  | {file}, line {frame.f_lineno} | ")
        return order

    patches.memory.set_attribute(np.ndarray, "argsort", argsort)


def _asking_frame(frame: Any) -> Any:
    """Return the user's frame that has called one of `SORTS`, or None if a library sorts for itself."""
    called = "argsort"
    while str(frame.f_globals.get("__name__")).startswith(LIBRARIES):
        # pandas' decorators stand between a method and its caller.
        if frame.f_globals["__name__"] != "pandas.util._decorators":
            called = frame.f_code.co_name
        frame = frame.f_back
    # Only the modules that steps build have the module itself under this name, and not its dictionary.
    return frame if called in SORTS and frame.f_globals.get("__builtins__") is builtins else None


def _has_ties(np: Any, array: Any, order: Any, axis: Any) -> bool:
    if axis is None or array.ndim == 1:
        ranked = array.take(order.ravel())
    else:
        ranked = np.take_along_axis(array, order, axis).swapaxes(0, axis)
    return bool((ranked[1:] == ranked[:-1]).any())


if "noria_patches" in sys.modules:
    install(sys.modules["noria_patches"])
