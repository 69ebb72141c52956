"""Errors from importing, finding and installing models."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from noria.primitives.errors import Error
from noria.primitives.text import mask_unprintable

_LISTED_MAX: Final = 6
_CHARACTERS_MAX: Final = 60


class ModelProblem(Error):
    """A model cannot be imported, installed or used; base of the errors below."""


class UnknownModel(ModelProblem):
    """No installed model has this name or id."""


class InvalidModelName(ModelProblem):
    """A name is malformed or belongs to another model."""


class InvalidModelFile(ModelProblem):
    """A model's file is missing, incomplete or malformed."""


class UnsupportedModel(ModelProblem):
    """A model needs an architecture, operator, number format or tokeniser that Noria lacks."""


class ModelTooLarge(ModelProblem):
    """The machine has too little memory or disk space for a model."""


class DownloadFailed(ModelProblem):
    """A model's files cannot be fetched, or do not match their hashes."""


class HubUnreachable(DownloadFailed):
    """The model hub does not deliver a file."""


class StoreUnusable(ModelProblem):
    """The models' folder cannot be written, or another process has held it for too long."""


def shown(value: object) -> str:
    """Shorten a value from an untrusted file, and make it safe to print."""
    return mask_unprintable(str(value)[:_CHARACTERS_MAX])


def listed(values: Iterable[str]) -> str:
    """List the first few distinct values from an untrusted file."""
    distinct = sorted(set(values))
    more = f" and {len(distinct) - _LISTED_MAX} more" if len(distinct) > _LISTED_MAX else ""
    return ", ".join(map(shown, distinct[:_LISTED_MAX])) + more
