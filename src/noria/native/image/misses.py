"""Raise or warn of what a call has missed.

The list comes from a miner and is untrusted, so it only chooses the message.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from fnmatch import fnmatchcase
from typing import Final

from noria.client.files.errors import FileNotSent
from noria.functions.capture.origins import CannotTravel
from noria.native.bootstrap import misses, torch_modes
from noria.native.bootstrap.references import moved
from noria.native.dependencies.imports import read_quietly
from noria.native.image.build import ImageBuilder
from noria.native.image.origins import SCRIPT, TransferMode, namespace
from noria.native.image.package_files import BYTES_MAX
from noria.native.image.shared_memory_guest import WRITE
from noria.native.image.walk import UNNAMED
from noria.native.pickling import remedy_for
from noria.native.reports import Miss

NOT_NAMED: Final = "no code of the call names it"
REPEATED: Final = (
    "{} needs gradients, but was submitted under torch.no_grad() or inference_mode(), so it ran again with "
    "them. Until it first needed one, it has printed twice, and changed the objects that its worker keeps "
    f"twice: {torch_modes.REMEDY}"
)


def check_misses(
    missed: Sequence[Miss],
    builder: ImageBuilder,
    function: str,
    environment: frozenset[str],
    *,
    has_raised: bool,
) -> None:
    """Fail a call that has used something false, and warn of the misses that may have changed its result.

    `environment` names the variables that this process had when the call was submitted.

    Raises
    ------
    CannotTravel
        If the call has used a hole, or has probably failed for lack of something.
    SandboxWarning
        If it has used something false, and that is not allowed.
    """
    reruns: set[str] = set()
    for kind, name, reason in missed:
        module, _, variable = name.rpartition(".")
        if kind == misses.HOLE:
            remedy = _naming(name) if reason == UNNAMED else "create it in the function or in initializer="
            raise CannotTravel(name, reason, remedy_for(reason, remedy), function)
        if kind == misses.BROKEN:
            builder.forget()
            package = repr(name.partition(".")[0]) if name and not name.startswith(SCRIPT) else "..."
            remedy = f"let calls import its module with fresh=[{package}]"
            raise CannotTravel(name or "the image", f"a jail cannot rebuild it ({reason})", remedy, function)
        if kind == misses.ATTRIBUTE and variable in namespace(sys.modules.get(module)):
            if has_raised:
                raise CannotTravel(name, NOT_NAMED, _naming(name), function)
            builder.notices.refuse(
                f"a call looked for {name}, which was not sent because {NOT_NAMED}: {_naming(name)}"
            )
        elif kind == misses.RUN_AGAIN and reason:
            if reason != misses.checksum_of(namespace(sys.modules.get(module)).get(variable)):
                builder.notices.false_value = (
                    f"{name} was not sent because {NOT_NAMED}, so a call ran its module again, and got "
                    f"another value than your program has: {_naming(name)}"
                )
                builder.notices.refuse(builder.notices.false_value, has_raised=has_raised)
        elif kind == misses.RAN_EARLIER and builder.notices.false_value:
            builder.notices.refuse(builder.notices.false_value, has_raised=has_raised)
        elif kind == misses.RUN_AGAIN and (rerun := name if name in sys.modules else module) not in reruns:
            reruns.add(rerun)
            builder.notices.warn(
                f"{name} was not sent because {NOT_NAMED}, so a call ran its module again, and may miss what "
                f"your program has changed in it: {_naming(name)}"
            )
        elif kind == misses.STATEMENT:
            builder.notices.warn(
                f"a call could not repeat how {name} changes a library ({reason}): use initializer="
            )
        elif kind == misses.MODULE and not has_raised and _is_own_module(name, builder):
            builder.notices.refuse(
                f"a call could not import {name}, because code computes its name: {_naming(name)}"
            )
        elif kind == WRITE:
            builder.notices.refuse(
                f"a call of {function} or its initializer wrote to {name}, but has only a copy, so your "
                "program and the other workers miss the change: return the values, and store them yourself",
                has_raised=has_raised,
            )
        elif kind == misses.GRADIENTS:
            builder.notices.warn(torch_modes.NOT_REPEATED.format(name) if name else REPEATED.format(function))
        elif kind == misses.PLUGINS:
            builder.notices.warn_of_plugins(name, reason)
        elif kind == misses.RESET:
            builder.notices.dropped.warn(name)
        elif kind == misses.SHARED:
            builder.notices.dropped.warn_of_sharing(name)
        elif kind == misses.STALE:
            builder.notices.warn(
                f"{reason} has changed, but a worker keeps what {name} returned to its initializer: if that "
                "depends on the file, start a new executor"
            )
        elif kind == misses.ORPHANED:
            builder.notices.warn(
                f"a worker keeps what {name} returned, but {reason}, which it wrote, ended with that call: "
                "if later calls need the file, write it below Path.home(), or do not cache the function"
            )
        elif kind == misses.VARIABLE:
            builder.notices.check_variable(name, environment, has_raised=has_raised)
        elif kind == misses.PROCESS_ID:
            builder.notices.warn_of_process_id(name, reason)


def check_lookups(
    patterns: Sequence[str], left: Sequence[str], builder: ImageBuilder, *, has_raised: bool
) -> None:
    """Fail a call that has looked in a package's folder for one of the files that were `left` out."""
    for pattern in patterns if left else ():
        if pattern.startswith(moved("/")):
            wanted = pattern.removeprefix(moved(""))
            hide = builder.origins.code_folders.hide
            matching = (one for one in left if _matches(hide(one), wanted) or _matches(one, wanted))
            if file := next(matching, None):
                remedy = (
                    f"packages= sends {BYTES_MAX >> 20} MiB of a package's data, and a Path argument more"
                )
                message = f"a call looks for {file!r}, which stays on this machine: {remedy}"
                builder.notices.refuse(message, FileNotSent, has_raised=has_raised)


def _matches(file: str, pattern: str) -> bool:
    """Whether a glob pattern matches a file, or a folder above it."""
    if "**" in pattern:
        return fnmatchcase(file, pattern.replace("**/", "*"))
    parts = pattern.split("/")
    names = file.split("/")
    return len(names) >= len(parts) and all(map(fnmatchcase, names, parts))


def _naming(name: str) -> str:
    """Say how to send something that no code names."""
    package = name.partition(".")[0]
    return "name it in the function" if package == SCRIPT else f"pass packages=[{package!r}]"


def _is_own_module(name: str, builder: ImageBuilder) -> bool:
    if not all(map(str.isidentifier, name.split("."))) or builder.origins.way(name) in (
        TransferMode.LIBRARY,
        TransferMode.NORIA,
    ):
        return False
    text = read_quietly(name)
    # Any folder beside the script would pass for a package.
    return name in sys.modules or (text is not None and bool(text.source.text))
