"""Add guest code to the input of a Python unit that has a folder. Other units keep their ids and fuel."""

from __future__ import annotations

import inspect
from functools import cache, lru_cache
from typing import Final

from noria.work import disk_guest, exit_guest, file_guest
from noria.work.capture import archive
from noria.work.capture.recipes import StepRef, encode_with_refs
from noria.work.guest import container
from noria.work.preludes import folder_link
from noria.work.science_guest import layout

HOME: Final = "noria_files"


def with_file_setup(data: bytes, link: str = "") -> bytes:
    """Return an archive whose arguments end with the steps, unless it has them. Only its last piece changes.

    An archive that is malformed, or has no room for them, stays as it is. `link` is an absolute name
    that shall lead to the unit's folder.
    """
    try:
        if data.startswith(layout.MAGIC):
            function, _, tail = layout.split(memoryview(data))
            start = len(data) - 4 - int.from_bytes(data[-4:])
            last = layout.pack_tail(
                tail._replace(calls=(_part(function, tail.calls[0], link), *tail.calls[1:]))
            )
        else:
            function, arguments = container.split(data)
            start, last = len(data) - len(arguments), _part(function, arguments, link)
        archive.check_size(start + len(last))
    except (archive.MalformedArchive, archive.ArchiveTooLarge):
        return data
    return data[:start] + last


def _part(function: bytes, arguments: bytes, link: str) -> bytes:
    first = _step_count(function)
    steps, call = container.parse_part(arguments, container.ARGUMENTS_TAG, first)
    module = (container.MODULE, HOME, "<noria>")
    home = first + len(steps)
    if module in steps:
        return arguments
    more: list[container.Step] = [module]
    linking = [(_link_source(), (link,))] if link else []
    for source, given in (*_sources(), *linking):
        more += (
            (container.FUNCTION, home, "install", "install", "install", "<noria files>", 1, source, (), ()),
            (container.CALL, encode_with_refs((StepRef(home + len(more)), given, {}))),
        )
    return archive.pack_arguments((*steps, *more), call)


@lru_cache(maxsize=2)
def _step_count(function: bytes) -> int:
    return len(container.parse_part(function, container.FUNCTION_TAG)[0])


@cache
def _link_source() -> str:
    return inspect.getsource(folder_link.install)


@cache
def _sources() -> tuple[tuple[str, tuple[object, ...]], ...]:
    """Return the text of each `install`, and its arguments."""
    text = inspect.getsource
    lazy = {name: text(each) for name, each in inspect.getmembers(disk_guest, inspect.isfunction)}
    return (
        (text(file_guest.install), ()),
        (text(exit_guest.install), ()),
        (lazy.pop("install"), (lazy,)),
    )
