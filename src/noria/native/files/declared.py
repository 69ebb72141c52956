"""Checks a miner's list of files against a call's ``outputs``, and has the outputs written."""

from __future__ import annotations

import os
from collections.abc import Container, Mapping
from functools import partial
from pathlib import Path
from typing import Annotated, Final

import msgspec

from noria.client.files.declared import could_be_imported, is_reserved
from noria.client.files.delivery.outputs import ReturnedFile, ReturnedOutput
from noria.client.files.inputs.returned_links import HOPS_MAX
from noria.client.files.inputs.snapshot import steps_of
from noria.client.files.output import CODE_SUFFIXES, Streamed
from noria.client.files.outside import is_outside, script_name
from noria.client.files.protected import could_shadow
from noria.client.files.stamps import Stamp
from noria.client.files.views import ExpectedOutputs
from noria.jail.declared import APPENDIX, DEPTH_MAX, LISTING
from noria.jail.folder import ESCAPED
from noria.native.reports import returned_name
from noria.work.errors import MalformedResult
from noria.work.files.manifest import FILES_MAX, MANIFEST_BYTES_MAX
from noria.work.files.paths import InvalidPath, check_paths
from noria.work.files.source import FolderSource, version_digest

NAME_SHOWN: Final = 200
LEAVES_MAX: Final = 2 * FILES_MAX


class OutputListing(msgspec.Struct, forbid_unknown_fields=True):
    """The content of `LISTING`: the executable files, and each link's target from the working folder."""

    programs: Annotated[frozenset[str], msgspec.Meta(max_length=FILES_MAX)]
    links: Annotated[dict[str, str], msgspec.Meta(max_length=LEAVES_MAX)]


def save_outputs(
    expected: ExpectedOutputs, source: FolderSource, stamps: Mapping[str, Stamp]
) -> dict[str, Path]:
    """Write a successful call's outputs, and return where each of their files lies.

    Raises
    ------
    MalformedResult
        If the miner has returned other paths than the declared ones, or unsafe ones. Nothing is written then.
    InvalidOption, OSError
        See `OutputWriter.write`.
    """
    declared = expected.declared
    listing = _listing(source)
    entries = [entry for entry in source.folder.entries if entry.path not in (LISTING, APPENDIX)]
    leaves = [returned_name(entry) + "/" * entry.path.endswith("/") for entry in entries]
    _check_tree([*(ESCAPED.sub("", entry.path) for entry in entries), *listing.links])
    links = {script_name(name): script_name(target) for name, target in listing.links.items()}
    programs = set(map(script_name, listing.programs))
    returned = {name: ReturnedOutput() for name in declared.names}
    for name, entry in zip(leaves, entries, strict=True):
        output = returned[_output_of(name, returned)]
        if name.endswith("/"):
            output.folders.append(name.removesuffix("/"))
            continue
        content = Streamed(entry.size, partial(map, source.read, entry.chunks), stamps.get(name))
        output.files[name] = ReturnedFile(content, version_digest(entry.chunks), name in programs)
    for name, target in links.items():
        returned[_output_of(name, returned, is_link=True)].links[name] = target
    _check_links(links, returned, expected)
    for name, path in declared.locate().items():
        _check_output(name, returned[name], path, declared.base)
    expected.writer.write(declared, returned, expected.newest_ns())
    return {
        name: Path(os.path.normpath(declared.base / name))
        for output in returned.values()
        for name in output.files
    }


def _listing(source: FolderSource) -> OutputListing:
    entry = next((entry for entry in source.folder.entries if entry.path == LISTING), None)
    if entry is None or entry.size > MANIFEST_BYTES_MAX:
        raise _refusal("the list of its links and programs is missing or too long")
    try:
        return msgspec.json.decode(b"".join(map(source.read, entry.chunks)), type=OutputListing)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        raise _refusal("the list of its links and programs is invalid") from None


def _check_tree(leaves: list[str]) -> None:
    """Refuse a path with ``..``, and one that lies below a link or a file."""
    if deep := next((name for name in leaves if name.count("/") > DEPTH_MAX), None):
        raise _refusal(f"{deep[:NAME_SHOWN]!r} lies too deep")
    try:
        # Unlike a manifest's paths, these may begin with ``tmp``.
        check_paths(sorted(f"project/{name}".encode() for name in leaves), 2 * LEAVES_MAX)
    except InvalidPath as error:
        raise _refusal(str(error)) from None


def _output_of(name: str, declared: Container[str], *, is_link: bool = False) -> str:
    """Return the output that a file, a link or an empty folder belongs to. A link may be a whole folder."""
    steps = steps_of(name)
    folders = steps if is_link or name.endswith("/") else steps[:-1]
    output = next((each for each in (name, *(f"{step}/" for step in folders)) if each in declared), None)
    if output is None or (is_link and name.endswith("/")):
        raise _refusal(f"{name[:NAME_SHOWN]!r} is not among them")
    if any(map(is_reserved, name.split("/"))):
        raise _refusal(
            f"{name[:NAME_SHOWN]!r} belongs to a repository, whose settings could be run as code, or to "
            "Noria itself: let the call remove it, or pack the folder in an archive"
        )
    return output


def _check_links(
    links: Mapping[str, str], returned: Mapping[str, ReturnedOutput], expected: ExpectedOutputs
) -> None:
    """Allow only the targets that the miner has had. A later call would upload any other one."""
    if not links:
        return
    names = (script_name(ESCAPED.sub("", name)) for name in expected.sent_names())
    # The outputs replace what was sent in their places.
    sent = {name for name in names if not expected.declared.covers(name)}
    made = {
        step
        for top, output in returned.items()
        for name in (*output.files, *output.folders, *output.links)
        for step in steps_of(name)[top.removesuffix("/").count("/") :]
    }
    for name, target in links.items():
        # Aliases begin with ``.noria``.
        is_sent = bool(target) and target in sent and not target.startswith(".noria")
        if not is_sent and target not in made:
            raise _refusal(
                f"the link {name[:NAME_SHOWN]!r} leads to {target[:NAME_SHOWN]!r}, which is neither an "
                "output nor was sent"
            )
        # Later writes and uploads would follow it, as they follow the user's link to another disk.
        if is_outside(target) and not is_outside(name):
            raise _refusal(f"the link {name[:NAME_SHOWN]!r} leads out of the current folder")
        if _is_endless(name, links):
            raise _refusal(f"the link {name[:NAME_SHOWN]!r} leads only to other links")


def _is_endless(name: str, links: Mapping[str, str]) -> bool:
    for _ in range(HOPS_MAX):
        name = links[name]
        if name not in links:
            return False
    return True


def _check_output(name: str, output: ReturnedOutput, path: Path, base: Path) -> None:
    if not (output.files or output.folders or output.links):
        raise _refusal(f"{name!r} is missing")
    code = [each for each in output.files if each != name and each.casefold().endswith(CODE_SUFFIXES)]
    # A link may lend its name to any other file, or lead to a folder with code.
    code += [each for each in output.links if each != name.removesuffix("/")]
    if name.removesuffix("/") in output.links and could_shadow(path / "__init__.py", base):
        raise _refusal(f"Python could import the link {name!r} in place of another module: rename it")
    if code and could_be_imported(path, base):
        raise _refusal(
            f"Python could import {min(code)[:NAME_SHOWN]!r} as a part of another module: rename the folder "
            f"{name!r}, or name each of its files in outputs"
        )


def _refusal(problem: str) -> MalformedResult:
    return MalformedResult(f"none of the call's outputs is saved, because {problem}")
