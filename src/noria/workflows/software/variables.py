"""Chooses the variables of this process that jobs get, and refuses a rule that names another.

A local job inherits them all, but a shell's variables often hold secrets.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable
from functools import lru_cache
from itertools import filterfalse
from pathlib import Path
from typing import Final

from noria.primitives.internet.credentials import credential_in
from noria.workflows.errors import RuleRefused

MACHINES_VARIABLES: Final = re.compile(
    r"HOME|USER|LOGNAME|HOSTNAME|SHELL|TERM|TZ|(OLD)?PWD|SHLVL|_|VIRTUAL_ENV|DISPLAY|(JAVA|R)_HOME|"
    r"(|PYTHON|MAN|MODULE|C|((DY)?LD_)?LIBRARY_|PKG_CONFIG_|CMAKE_PREFIX_)PATH|(CONDA|CUDA|NORIA|XDG|SLURM)_\w+"
)
"""These describe a machine, so each has its own."""
LIBRARIES: Final = re.compile(
    r"(OPENBLAS|GOTO|MKL|BLIS|G?OMP|KMP|NPY|NUMPY|NUMBA|NUMEXPR|SCIPY|SKLEARN|PANDAS|POLARS|DASK|HDF5|GDAL|"
    r"OGR|PROJ|JAX|XLA|TF|KERAS|(PY)?TORCH|CUBLAS|PYTENSOR|THEANO|R|JULIA|_?JAVA|GLIBC|SOURCE_DATE)_|"
    r"TIME_STYLE|BLOCK_SIZE|MPLBACKEND|POSIXLY_CORRECT|PYTHON(HASHSEED|OPTIMIZE|UTF8|IOENCODING|WARNINGS)"
)
"""Programs read these unasked, and a result can depend on them, as on ``OPENBLAS_CORETYPE``."""
SECRET: Final = re.compile(r"SECRET|PASS|CREDENTIAL|TOKEN(?!IZER)|KEY|AUTH|PWD|LICEN[CS]E|_PAT\b", re.I)
READ: Final = re.compile(
    r"""(?:\$(?!ENV\{)\{?|printenv +|(?:environ(?:\.get)?|getenv|ENV|ENVIRON)[\[({]\s*["']?|"""
    r"""["'](?=[A-Z][A-Z\d_]{2,}["'])|\b(?=[A-Z][^()\n]{0,80}\)\)))([A-Za-z_]\w*)"""
)
"""A name in capitals also counts in a shell's arithmetic, and in quotes, since a library may look it up."""
SET: Final = re.compile(
    r"""^[^#\n]*(?:environ\[|environ\.setdefault\()["'](\w+)["'](?:\]\s*\+?=[^=]|,)""", re.MULTILINE
)
TOKENS: Final = ("GITHUB_TOKEN", "GITLAB_TOKEN")
"""Snakemake writes these into the URL of a Snakefile from a server, and so into ``workflow.basedir``."""
TOKEN_LENGTH_MIN: Final = 8
"""Real tokens are longer than this. A short placeholder could match ordinary code by chance."""


def sent_variables(snakefiles: Iterable[str], codes: Iterable[str] = ()) -> dict[str, str]:
    """Return the settings of libraries, and the variables that the workflow sets or some `codes` read."""
    own = _named(SET, snakefiles)
    named = _named(READ, codes)
    read = named.union(filter(LIBRARIES.match, os.environ))
    # Only the project has the same path on another machine. A library's path there leads to an environment.
    settings = {name for name in read if "/" not in os.environ[name]}
    settings.update(name for name in named if _is_in_project(os.environ[name]))
    values = {name: os.environ[name] for name in settings | own}
    for name in filter(LIBRARIES.match, read - values.keys()):
        # The other options of a list, such as JAVA_TOOL_OPTIONS, still apply.
        if options := [word for word in os.environ[name].split() if word.startswith("-") and "/" not in word]:
            values[name] = " ".join(options)
    chosen = {name: values[name] for name in sorted(values) if not SECRET.search(name)}
    return {name: value for name, value in chosen.items() if not credential_in(os.fsencode(value))}


def refuse_read(codes: Iterable[str], known: Collection[str]) -> None:
    """Raise `RuleRefused` if a rule's code reads a variable that is not `known` to its job."""
    if names := _named(READ, codes).difference(known):
        raise RuleRefused(f"it reads {_not_sent(names)}")


def refuse_set(snakefiles: Iterable[str], known: Collection[str]) -> None:
    """Raise `RuleRefused` if the workflow sets such a variable. Any of its programs may read that."""
    if names := _named(SET, snakefiles).difference(known):
        raise RuleRefused(f"the Snakefile sets {_not_sent(names)}")


def refuse_tokens(contents: Collection[bytes], declared: Collection[str]) -> None:
    """Raise `RuleRefused` if a job's `contents` have one of Snakemake's tokens that is not `declared`."""
    for name in (name for name in TOKENS if name not in declared):
        token = os.fsencode(os.environ.get(name, ""))
        if len(token) >= TOKEN_LENGTH_MIN and any(token in content for content in contents):
            raise RuleRefused(f"it has a value with your {name}, which miners would see: unset that")


def _is_in_project(value: str) -> bool:
    is_one_path = value.startswith("/") and not re.search("[:,;]", value)
    return is_one_path and Path(os.path.realpath(value)).is_relative_to(Path.cwd())


def _not_sent(names: Collection[str]) -> str:
    subject, pronoun = ("the variable", "it") if len(names) == 1 else ("the variables", "them")
    words = " ".join(sorted(names))
    return f"{subject} {words}, which jobs do not get: pass --envvars {words}, or unset {pronoun}"


def _named(pattern: re.Pattern[str], codes: Iterable[str]) -> set[str]:
    names = {name for code in codes for name in _found(pattern, code)} & os.environ.keys()
    return set(filterfalse(MACHINES_VARIABLES.fullmatch, names))


@lru_cache(1024)
def _found(pattern: re.Pattern[str], code: str) -> frozenset[str]:
    """Return a pattern's names in a text. Most jobs have the same modules."""
    return frozenset(pattern.findall(code))
