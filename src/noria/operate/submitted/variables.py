"""The environment variables of a submitted script: those that it gets, and those that it would miss."""

from __future__ import annotations

import os
import re
from collections.abc import Container, Mapping, Sequence
from typing import Final

from noria.functions.capture.analysis.variables import SET_BY_OTHERS, WITHOUT_EFFECT, WORKERS_OWN
from noria.functions.preludes.call_setup import call_setup
from noria.jail.protocol.calls import JAILS_VARIABLES
from noria.primitives.errors import BadArgument, InvalidOption

_SHELLS_OWN: Final = re.compile(r"PWD|OLDPWD|SHELL|SHLVL|HOSTNAME")
_READS: Final = re.compile(rb"environ|getenv")
_QUOTED: Final = re.compile(rb"""["'](\w+)["']""")
_EXPANDED: Final = re.compile(rb"\$\{?(\w+)")


def parse_variables(entries: Sequence[str]) -> dict[str, str]:
    """Read the entries of ``--env``, or raise `BadArgument`. No message shows a value."""
    variables = {}
    for entry in entries:
        name, equals, value = entry.partition("=")
        if name in JAILS_VARIABLES or name.startswith("NORIA_"):
            raise BadArgument(f"--env cannot set {name:.80}, which belongs to the script's jail: remove it")
        if not equals and name not in os.environ:
            raise BadArgument(f"--env names {name!r:.80}, which is not set here: export it, or add =VALUE")
        variables[name] = value if equals else os.environ[name]
    try:
        call_setup(variables, None, ())
    except InvalidOption as error:
        raise BadArgument(error.for_flag()) from None
    return variables


def missed_variables(code: Mapping[str, bytes], given: Container[str]) -> list[str]:
    """Return the variables of this process that `code` seems to read, and that are not `given`."""
    named: set[bytes] = set()
    for path, text in code.items():
        if _READS.search(text):
            named.update(_QUOTED.findall(text))
        if not path.endswith(".py") or b"expandvars" in text:
            named.update(_EXPANDED.findall(text))
    harmless = WORKERS_OWN, WITHOUT_EFFECT, SET_BY_OTHERS, _SHELLS_OWN
    return [
        name
        for name in sorted(map(bytes.decode, named))
        if name in os.environ and name not in given and not any(each.fullmatch(name) for each in harmless)
    ]
