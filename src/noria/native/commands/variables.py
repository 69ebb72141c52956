"""The environment variables that a command or a submitted script gets, and those that it would miss."""

from __future__ import annotations

import hashlib
import json
import os
import re
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from noria.functions.capture.analysis.variables import SET_BY_OTHERS, WITHOUT_EFFECT, WORKERS_OWN
from noria.functions.capture.secret_values import SECRET_HASH_BYTES, is_secret
from noria.functions.preludes.call_setup import call_setup
from noria.jail.protocol.calls import JAILS_VARIABLES
from noria.primitives.errors import BadArgument, InvalidOption

_SHELLS_OWN: Final = re.compile(r"PWD|OLDPWD|SHELL|SHLVL|HOSTNAME")
_READS: Final = re.compile(rb"environ|getenv")
_QUOTED: Final = re.compile(rb"""["'](\w+)["']""")
_EXPANDED: Final = re.compile(rb"""(?:\$(?:ENV)?(?:\{#?)?|printenv |ENVIRON\[")(\w+)""")


def parse_variables(entries: Sequence[str]) -> dict[str, str]:
    """Read the entries of ``--env``, or raise `BadArgument`. No message shows a value."""
    variables = {}
    for entry in entries:
        name, equals, value = entry.partition("=")
        if name in JAILS_VARIABLES or name.startswith("NORIA_"):
            raise BadArgument(f"--env cannot set {name:.80}, which belongs to the jail: remove it")
        if not equals and name not in os.environ:
            if owners := [each for each, known in os.environ.items() if known == name]:
                raise BadArgument(f"--env has got the value of {owners[0]}: write the name, without $")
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


def refuse_missed(scripts: Mapping[str, str], given: Container[str]) -> None:
    """Raise `BadArgument` if a command or one of its scripts names a variable that only this process has."""
    code = {path: text.encode(errors="replace") for path, text in scripts.items()}
    whole = b"\n".join(code.values())
    if missed := [name for name in missed_variables(code, given) if not _is_set_first(name, whole)]:
        raise BadArgument(
            f"the command or its script names {', '.join(missed)}, which is set here, but not on the other "
            f"machine: send it with --env {missed[0]}, or unset it here"
        )


def _is_set_first(name: str, code: bytes) -> bool:
    """Return whether shell code gives a variable a value before it reads it, unlike ``A=${A:-1}``."""
    setting = rf"\b(?:{name}=(?![^\s;]*\$\{{?{name}\b)|(?:for|read(?: -r)?) {name}\b)"
    first = re.search(rf"""({setting})|[${{"']{name}\b(?!=)""".encode(), code)
    return bool(first and first[1])


@dataclass(frozen=True, slots=True)
class CommandVariables:
    """The variables of ``--env``, as `NativeExecutor` takes them."""

    env: Mapping[str, str] = field(default_factory=dict, repr=False)
    secrets: Mapping[str, str] = field(default_factory=dict, repr=False)

    @classmethod
    def of(cls, variables: Mapping[str, str]) -> CommandVariables:
        """Set the secrets apart, so that logs mask them."""
        secrets = {name: value for name, value in variables.items() if is_secret(name, value)}
        return cls({name: value for name, value in variables.items() if name not in secrets}, secrets)

    @property
    def digest(self) -> str:
        """What tells the results of other values apart, and reveals no secret; empty without variables."""
        hints = {
            name: hashlib.sha256(value.encode()).digest()[:SECRET_HASH_BYTES].hex()
            for name, value in self.secrets.items()
        }
        values = sorted({**self.env, **hints}.items())
        return hashlib.sha256(json.dumps(values).encode()).hexdigest() if values else ""
