"""Python code that a conda environment gets from a call's own files, because no index has it.

The machine's copy of an environment serves all members, so it holds nothing of a requester's. Instead,
`VARIABLE` names the call's files, and `linker.ADD_SENT` adds them when the environment's Python starts.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from msgspec import Meta

from noria.jail.conda.linker import PREFIX
from noria.jail.protocol.calls import Call

VARIABLE: Final = "NORIA_CONDA_SENT"
SEARCH_VARIABLE: Final = "NORIA_CONDA_PYTHONPATH"
"""Carries the ``PYTHONPATH`` of a file's ``variables:``, which must not reach a function's interpreter."""
_Program = Annotated[str, Meta(pattern=r"\A(?a:\w[\w.+-]{0,99})\Z")]
_Function = Annotated[str, Meta(pattern=r"\A[\w.]{1,200}:[\w.]{1,200}\Z")]


class SentPackages(msgspec.Struct, frozen=True):
    """The zip files of installed packages, the folders of editable ones, and the entry points of both.

    A relative path starts at the call's working folder.
    """

    archives: tuple[str, ...] = ()
    folders: tuple[str, ...] = ()
    programs: Annotated[tuple[tuple[_Program, _Function], ...], Meta(max_length=256)] = ()

    @classmethod
    def of(cls, call: Call) -> SentPackages:
        """Read a call's `VARIABLE`. Any other content means nothing."""
        text = dict(call.env).get(VARIABLE) if call.conda else None
        try:
            return msgspec.json.decode(text, type=cls) if text else cls()
        except (msgspec.MsgspecError, RecursionError):
            return cls()

    def launchers(self) -> dict[str, bytes]:
        """Return the script of each program by its name."""
        scripts = {}
        for name, target in self.programs:
            module, _, function = target.partition(":")
            lines = f"#!{PREFIX}/bin/python", f"from {module} import {function.partition('.')[0]}"
            script = "\n".join([*lines, f"if __name__ == '__main__': raise SystemExit({function}())\n"])
            scripts[name] = script.encode()
        return scripts


def further_variables(call: Call, work: str) -> dict[str, str]:
    """Return what a call in the folder `work` needs beside its own variables."""
    env = dict(call.env)
    found = {"NORIA_CONDA_WORK": work} if VARIABLE in env else {}
    return found | ({"PYTHONPATH": env[SEARCH_VARIABLE]} if call.command and SEARCH_VARIABLE in env else {})
