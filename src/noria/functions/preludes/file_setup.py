"""Add guest code to the input of a Python unit that has a folder. Other units keep their ids and fuel."""

from __future__ import annotations

from functools import lru_cache
from typing import Final, NamedTuple

from noria.functions.capture import archive
from noria.functions.preludes.bytecode import installing, module_steps, packed
from noria.functions.preludes.gaps import lookup_installation
from noria.work.errors import ArchiveTooLarge
from noria.work.guest import container
from noria.work.science_guest import layout

HOME: Final = "noria_files"


class FileSetup(NamedTuple):
    """What a unit needs beyond a complete file system.

    `link` is an absolute name that shall lead to its folder. `outside_guest` gets the `working_folder` and
    `outside_links`. Only `UnitFiles` can read the output of a unit that `reports` its use of files.
    """

    link: str = ""
    working_folder: str = ""
    outside_links: str = ""
    reports: bool = False


PLAIN: Final = FileSetup()


def with_file_setup(data: bytes, setup: FileSetup = PLAIN) -> bytes:
    """Return an archive whose arguments end with the steps, unless it has them. Only its last piece changes.

    An archive that is malformed, or has no room for them, stays as it is.
    """
    try:
        if data.startswith(layout.MAGIC):
            function, _, tail = layout.split(memoryview(data))
            start = len(data) - 4 - int.from_bytes(data[-4:])
            last = layout.pack_tail(
                tail._replace(calls=(_part(function, tail.calls[0], setup), *tail.calls[1:]))
            )
        else:
            function, arguments = container.split(data)
            start, last = len(data) - len(arguments), _part(function, arguments, setup)
        archive.check_size(start + len(last))
    except (archive.MalformedArchive, ArchiveTooLarge):
        return data
    return data[:start] + last


@lru_cache(maxsize=4)
def file_helpers(setup: FileSetup = PLAIN) -> bytes:
    """Return the guest code that `with_file_setup` adds, which is the same for all calls."""
    code = installing(HOME, "file_guest", packed("disk_guest")) + installing(HOME, "exit_guest")
    if setup.working_folder:
        links = f"{setup.link}\t\n{setup.outside_links}" if setup.link else setup.outside_links
        code += installing(HOME, "outside_guest", setup.working_folder.encode(), links.encode())
    elif setup.link:
        code += installing(HOME, "folder_link", setup.link.encode())
    # These instructions call ``notes.clear()``, because what has happened so far is not the call's doing.
    return code + b"cbuiltins\ngetattr\n(cnoria_lookups\nnotes\nVclear\ntR)R" * setup.reports


def _part(function: bytes, arguments: bytes, setup: FileSetup) -> bytes:
    first = _step_count(function)
    steps, call = archive.parse_arguments(arguments, first)
    if setup.reports and (observing := lookup_installation(first + len(steps)))[0] not in steps:
        steps += observing
    more = _installation(first + len(steps), setup)
    return arguments if more[0] in steps else archive.pack_arguments((*steps, *more), call)


@lru_cache(maxsize=16)
def _installation(first: int, setup: FileSetup) -> tuple[container.Step, ...]:
    return module_steps(first, HOME, file_helpers(setup))


@lru_cache(maxsize=2)
def _step_count(function: bytes) -> int:
    return len(container.parse_part(function, container.FUNCTION_TAG)[0])
