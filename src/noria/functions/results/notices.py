"""Raise the warnings that a result from the sandbox begins with. `science_patches.notices` writes them."""

from __future__ import annotations

from collections.abc import Callable, Container
from typing import Final

from noria.functions.capture.versions import LibraryVersionDiffers
from noria.functions.results.doubts import CastsDoubt
from noria.functions.results.gaps import GAP, NATIVE, OPTIONAL, check_import, fails_call, warning_of_gap
from noria.primitives.differences import Allowed
from noria.primitives.errors import Error
from noria.primitives.voice import warn
from noria.work.guest.decoder import MalformedValue
from noria.work.science_patches.notices import COUNT_MAX, LENGTH_MAX, MARK

MISSED: Final = "missed: "
CHANGE: Final = f"{GAP}version | "
UNSPECIFIED: Final = "a set of floats"
"""Begins the notice of a set's order. Python promises none for a set that a call makes, so any is right."""
LISTS_MAX: Final = 4
"""Each watcher writes its own list of notices, and the patches and checks share one."""


class SandboxWarning(CastsDoubt, Error, RuntimeWarning):
    """The result of a call may differ from the one on your machine. The message names the cause."""


def without_notices(data: bytes, allowed: Allowed, on_miss: Callable[[str], None] | None = None) -> bytes:
    """Judge each notice before an untrusted encoded value, and return that value. See `split_notices`.

    The watchers of `state_guest`, `globals_guest` and `generator_guest` write the notices for `on_miss`.
    """
    notices, data = all_notices(data)
    for notice in notices:
        if not notice.startswith(MISSED):
            judge_notice(notice, allowed)
        elif on_miss is not None:
            on_miss(notice)
    return data


def all_notices(data: bytes) -> tuple[list[str], bytes]:
    """Act like `split_notices` for the lists of all watchers."""
    notices: list[str] = []
    for _ in range(LISTS_MAX):
        found, data = split_notices(data)
        notices += filter(None, found)
    return notices, data


def judge_notice(notice: str, allowed: Allowed, own: Container[str] = ()) -> None:
    """Fail a call for a notice, or warn of it. `own` has the user's modules that this process has not run."""
    if notice.startswith(UNSPECIFIED):
        warn(notice, SandboxWarning)
    elif not notice.startswith(GAP):
        allowed.check(SandboxWarning, notice)
    elif notice.startswith(CHANGE):
        allowed.check(
            LibraryVersionDiffers,
            f"a call uses {notice.removeprefix(CHANGE)} on values for which the sandbox's version of its "
            f"library gives another result than yours: {NATIVE}",
        )
    elif found := OPTIONAL.search(notice):
        check_import(found[1], allowed)
    elif (text := warning_of_gap(notice)) and (fails_call(notice, own) or SandboxWarning.__name__ in allowed):
        allowed.check(SandboxWarning, text)
    elif text:
        warn(text, SandboxWarning)


def split_notices(data: bytes) -> tuple[list[str], bytes]:
    """Return the printable notices before an untrusted encoded value, and that value.

    Raises
    ------
    MalformedValue
        If the notices are too long or too many.
    """
    if data[:1] != MARK:
        return [], data
    end = 5 + int.from_bytes(data[1:5], "big")
    if end > min(len(data), 8 * COUNT_MAX * LENGTH_MAX):
        raise MalformedValue("malformed result: its warnings are too long")
    texts = data[5:end].decode(errors="replace").split("\0")
    if len(texts) > COUNT_MAX:
        raise MalformedValue(f"malformed result: more than {COUNT_MAX} warnings")
    return ["".join(c if c.isprintable() else " " for c in text[:LENGTH_MAX]) for text in texts], data[end:]
