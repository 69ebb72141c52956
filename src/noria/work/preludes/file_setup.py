"""Add guest code to the input of a Python unit that has a folder. Other units keep their ids and fuel."""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from noria.work.capture import archive
from noria.work.guest import container
from noria.work.preludes.bytecode import installing, module_steps, packed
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


@lru_cache(maxsize=4)
def file_helpers(link: str = "") -> bytes:
    """Return the guest code that `with_file_setup` adds, which is the same for all calls."""
    code = installing(HOME, "file_guest", packed("disk_guest")) + installing(HOME, "exit_guest")
    return code + installing(HOME, "folder_link", link.encode()) if link else code


def _part(function: bytes, arguments: bytes, link: str) -> bytes:
    first = _step_count(function)
    steps, call = container.parse_part(arguments, container.ARGUMENTS_TAG, first)
    more = module_steps(first + len(steps), HOME, file_helpers(link))
    return arguments if more[0] in steps else archive.pack_arguments((*steps, *more), call)


@lru_cache(maxsize=2)
def _step_count(function: bytes) -> int:
    return len(container.parse_part(function, container.FUNCTION_TAG)[0])
