"""``--detach``: what a later command needs to finish a run whose calls go on without it.

``.noria-run/detached`` holds a `DetachedRun`, beside the job's order book. The book knows a call by its
line's nonce, which does not cover the command or its files. So neither may change while the book has calls,
or a line would get the result of another command.
"""

from __future__ import annotations

import shlex
from contextlib import closing
from pathlib import Path
from typing import Final, Literal

import msgspec

from noria.batch.native.lines import Line
from noria.batch.native.record import NAME, read_value, write_value
from noria.client.resume.folder import NAME as RESUME
from noria.native.detached.option import BOOK, prepaid_count
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import BadArgument

FILE: Final = "detached"


class RunTerms(msgspec.Struct, frozen=True):
    """All that decides a run's calls and the places of their files. See `NativeCommand`.

    `options` holds the keywords of `NativeCallOptions`, and `pins` the versions of the `packages`.
    """

    folder: bytes
    template: tuple[str, ...]
    lines: tuple[Line, ...]
    files: tuple[str, ...]
    files_id: bytes
    writes: tuple[str, ...]
    mirror: bool
    pins: tuple[str, ...]
    labels: tuple[str, ...]
    options: dict[str, int | float | str | tuple[str, ...] | None]
    conda: str = ""
    """See `NativeCommand.environment_id`."""


DIFFERENCES: Final = {
    "folder": "another current folder",
    "template": "another command",
    "lines": "other lines of --map",
    "files": "other --files",
    "files_id": "other contents of --files",
    "writes": "other --writes",
    "mirror": "another choice of --mirror",
    "pins": "other --packages",
    "labels": "other --labels",
    "options": "other limits or options for each call",
    "conda": "other --env, or another environment of --conda, or another standard input",
}


class DetachedRun(msgspec.Struct, frozen=True):
    """One pass over the lines, which may take several commands. It repeats no line that has failed in it.

    Attributes
    ----------
    stage
        ``left`` once a command has left the calls to the miners, and ``done`` once one has given all results.
    allow
        The command's ``--allow``, by which ``noria job collect`` judges the results.
    """

    terms: RunTerms
    stage: Literal["new", "left", "done"] = "new"
    allow: tuple[str, ...] = ()

    def save(self, output_dir: Path) -> None:
        """Store the run, so that it survives a power loss."""
        write_value(output_dir / NAME / FILE, self)


def read_run(output_dir: Path) -> DetachedRun | None:
    """Return an output folder's latest run, if that was detached."""
    return read_value(output_dir / NAME / FILE, DetachedRun)


def is_of_command(folder: Path) -> bool:
    """Return whether a folder's detached job is a command's. That of a script takes precedence."""
    return (folder / NAME / FILE).exists() and not (folder / RESUME / BOOK).exists()


def forget_run(output_dir: Path) -> None:
    """Note that the folder's latest run is not detached."""
    with writing(output_dir):
        (output_dir / NAME / FILE).unlink(missing_ok=True)


def unfinished_run(output_dir: Path, terms: RunTerms | None) -> DetachedRun | None:
    """Return the run that a detached command with these terms continues. An attached one has no terms.

    Raises
    ------
    BadArgument
        If the folder has prepaid calls that this command would mistake for its own, or pay again.
    """
    run = read_run(output_dir)
    if run is not None and run.stage == "done":
        return None
    if run is not None and run.terms == terms:
        return run
    if not (count := prepaid_count(_book_path(output_dir))):
        return None
    collect = f"`noria job collect {shlex.quote(str(output_dir))} --wait`"
    if run is None:
        problem = f"whose description is lost: run `noria job cancel`, and delete {output_dir / NAME}"
    elif terms is None:
        problem = f"which would run again: add --detach, or get their results with {collect}"
    else:
        problem = (
            f"from {difference(run.terms, terms)}: undo the change, choose another --output-dir, or first "
            f"run {collect}. `noria job cancel` ends the calls sooner"
        )
    raise BadArgument(f"{output_dir} has {count:,} prepaid calls of a detached job, {problem}")


def has_prepaid(output_dir: Path) -> bool:
    """Return whether a folder has calls at miners, or results that no command has taken."""
    return prepaid_count(_book_path(output_dir)) > 0


def difference(earlier: RunTerms, terms: RunTerms) -> str:
    """Name the first way in which unequal terms differ."""
    return next(text for name, text in DIFFERENCES.items() if getattr(earlier, name) != getattr(terms, name))


def fetched_nonces(output_dir: Path) -> set[bytes]:
    """Return the nonces of the results that the folder's book has."""
    from noria.native.detached.book import OrderBook

    with closing(OrderBook(_book_path(output_dir))) as book:
        return book.result_nonces()


def _book_path(output_dir: Path) -> Path:
    return output_dir / NAME / RESUME / BOOK
