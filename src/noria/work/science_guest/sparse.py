"""SciPy's sparse matrices as plain data. Its compiled code trusts the indices, so all are checked here."""

from __future__ import annotations

from typing import Any, Final

from .arrays import ELEMENTS_MAX, is_array, is_shape, is_within
from .libraries import Form, Makers, expect, library

STORED_AS: Final = {name: name for name in ("bsr", "coo", "csc", "csr", "dia")} | {"dok": "coo", "lil": "csr"}
"""The format in which each format is sent."""


def form_of(value: Any) -> Form | None:
    """Return the form of a sparse matrix or array."""
    own, _, family = type(value).__name__.partition("_")
    if own not in STORED_AS or family not in ("array", "matrix"):
        return None
    stored = value.asformat(STORED_AS[own])
    data = stored.data
    if stored.format == "coo":
        indices = list(getattr(stored, "coords", None) or (stored.row, stored.col))
    elif stored.format == "dia":
        indices = [stored.offsets]
    else:
        used = int(stored.indptr[-1])
        data, indices = data[:used], [stored.indices[:used], stored.indptr]
    return "sparse", own, family, tuple(map(int, value.shape)), data, indices


def _sparse(own: Any, family: Any, shape: Any, data: Any, indices: Any) -> Any:
    stored = STORED_AS[own]
    expect(
        type(family) is str and family in ("array", "matrix") and is_shape(shape), "a sparse type and a shape"
    )
    expect(is_array(data, "biufc", {"bsr": 3, "dia": 2}.get(stored, 1)), "numbers")
    expect(type(indices) is list and all(is_array(one, "i", 1) for one in indices), "indices")
    if stored == "coo":
        for axis, length in zip(indices, shape, strict=True):
            expect(len(axis) == len(data) and is_within(axis, 0, length), "indices within the shape")
        indices = [tuple(indices)]
    elif stored == "dia":
        (offsets,) = indices
        reach = ELEMENTS_MAX - max(shape)
        expect(is_within(offsets, -reach, reach + 1), "bounded offsets")
    else:
        _check_compressed(stored, shape, data, *indices)
    return getattr(library("scipy.sparse"), f"{stored}_{family}")((data, *indices), shape=shape).asformat(own)


def _check_compressed(stored: str, shape: Any, data: Any, indices: Any, starts: Any) -> None:
    major, minor = shape[::-1] if stored == "csc" else (1, *shape)[-2:]
    if stored == "bsr":
        _, height, width = data.shape
        expect(height and width and not major % height and not minor % width, "blocks that tile the shape")
        major, minor = major // height, minor // width
    expect(len(indices) == len(data) and is_within(indices, 0, minor), "indices within the shape")
    expect(len(starts) == major + 1 and starts[0] == 0 and starts[-1] == len(data), "a start for each row")
    expect((starts[:-1] <= starts[1:]).all(), "ascending starts")


def cost_of(form: Form) -> int:
    """Return how many containers a matrix's diagonals or Python objects count as."""
    _, own, _, shape, data, _ = form
    expect(is_shape(shape), "a shape")
    return int({"dia": 64 * len(data), "dok": len(data), "lil": 2 * shape[0] + len(data) // 4}.get(own, 0))


MAKERS: Final[Makers] = {"sparse": _sparse}
