"""The forms of scientific values on the host: the runtime's own, completed by `science_patches.parts`."""

from __future__ import annotations

import mmap
from contextvars import ContextVar
from typing import Any, Final

from noria.work import frequency_names
from noria.work.science_guest import codec
from noria.work.science_guest.libraries import Form, library, package_of
from noria.work.science_patches import parts
from noria.work.science_patches.values import is_ordinary_dtype

PartNotSent = parts.PartNotSent

codec.MAKERS.update(parts.MAKERS)
codec.MAKERS.update(frequency_names.MAKERS)
codec.COSTS.update(dict.fromkeys(("with parts", "offset"), parts.cost_of))

OWNERS_MAX: Final = 64
"""The longest chain of bases to follow. That of an array which Cython has allocated never ends."""


losses: Final[ContextVar[list[str]]] = ContextVar("losses")
"""The parts that the value which is being encoded or decoded has lost. Its caller judges them."""


def note_loss(text: str) -> None:
    """Add a lost part to `losses`."""
    losses.get([]).append(text)


vars(parts)["_warn"] = lambda loss: note_loss(parts.LOSSES[loss])


class Copied:
    """An array in shared memory at the place where its elements are written."""

    __slots__ = ("value",)

    def __init__(self, value: object) -> None:
        self.value = value


def is_plain_array(value: Any) -> bool:
    """Whether the tag ``A`` says all about a value."""
    return codec.is_plain_array(value) and is_ordinary_dtype(value.dtype)


def form_of(value: Any) -> Form | None:
    """Return the form of a value that is neither a plain array nor a scalar of NumPy, or None."""
    if package_of(type(value)) not in ("numpy", "pandas", "PIL"):
        return codec.form_of(value)
    form: Form | None = parts.complete(value, codec.form_of)
    if form is not None and form[0] == "with parts":
        for loss in form[2].pop("lost", ()):
            note_loss(parts.LOSSES[loss])
    return form and frequency_names.with_present_name(form)


def shared_form(value: Any) -> Form | None:
    """Return the form of an array whose memory is a file's or another process's too, or None."""
    if package_of(type(value)) != "numpy":
        return None
    np = library("numpy")
    if type(value) not in (np.ndarray, np.memmap):
        return None
    owner: Any = value
    steps = 0
    while not isinstance(owner, mmap.mmap):
        steps += 1
        if owner is None or steps > OWNERS_MAX or (isinstance(owner, np.memmap) and owner.mode == "c"):
            return None
        if isinstance(owner, memoryview):
            owner = owner.obj
        elif hasattr(owner, "_wrapper"):
            # The arrays of `multiprocessing.sharedctypes`.
            owner = owner._wrapper.create_memoryview()
        else:
            owner = getattr(owner, "base", None)
    with memoryview(owner) as view:
        return "shared", Copied(np.asarray(value)), type(value) is np.memmap, not view.readonly
