"""The option ``allow``: the differences from the user's own process that may reach a result.

A call that computes with something false fails, unless the user has allowed that kind of difference. Each
kind has the name of a documented warning class, which is then the call's exception.

An executor's `Allowed` is in two places. `CallSetup.allowed` serves the code that copies or decodes a call:
``Call.setup``, ``CaptureOptions.setup`` and ``ImageBuilder.setup`` have it, and the decoders of both tiers
pass it on as `Budget.allowed`. `ExecutorFiles.allowed` serves the rest, also as `UnitFiles.allowed`.
No fingerprint covers the option, so a resumed run judges each stored result anew.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, Self, TypeAlias

from noria.primitives.errors import InvalidOption

AllowOption: TypeAlias = Iterable[str | type[Warning]]

NAMES: Final = (
    "FileNotSent",
    "FileNotWritten",
    "ImportNotSent",
    "LibraryVersionDiffers",
    "PartNotSent",
    "RepeatedRandomNumbers",
    "SandboxWarning",
    "SlurmLinesIgnored",
    "SummaryRow",
)


class Allowed(frozenset[str]):
    """The names of the differences that the user accepts."""

    __slots__ = ()

    @classmethod
    def of(cls, option: AllowOption | None) -> Self:
        """Read a list of names and classes, or one of these. Raise `InvalidOption` for anything else."""
        is_single = isinstance(option, str) or not isinstance(option, Iterable | None)
        entries: list[object] = [option] if is_single else list(option or ())
        names = [entry.__name__ if isinstance(entry, type) else entry for entry in entries]
        if unknown := [name for name in names if name not in NAMES]:
            raise InvalidOption("allow", f"does not know {unknown[0]!r:.40}: choose from {', '.join(NAMES)}")
        return cls(map(str, names))

    def check(self, category: type[Exception], message: str) -> None:
        """Raise `category` with this message and the way to allow it, unless it is allowed."""
        name = category.__name__
        # An allowed difference is made too, because it still keeps calls from removing the user's files.
        error = category(f'{message}. To accept this difference, pass allow=["{name}"] (--allow {name})')
        if name not in self:
            vars(error)["is_unallowed"] = True
            raise error


NOTHING_ALLOWED: Final = Allowed()


def is_unallowed(error: BaseException) -> bool:
    """Return whether `Allowed.check` has raised an error. A filter of warnings raises the same classes."""
    return "is_unallowed" in vars(error)
