"""Fail a call if a value loses one of its parts on the way to a worker or back."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from noria.primitives.differences import Allowed
from noria.work.science_forms import PartNotSent, losses


@contextmanager
def checking_losses(allowed: Allowed) -> Iterator[None]:
    """After a block that encodes or decodes a value, raise `PartNotSent` for a loss that is not allowed."""
    found: list[str] = []
    token = losses.set(found)
    try:
        yield
    finally:
        losses.reset(token)
    for text in found[:1]:
        allowed.check(PartNotSent, text)
