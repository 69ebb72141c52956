"""What a submitted Snakemake needs: the packages that its Snakefiles import, and locks for their rules."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping, Sequence
from typing import Final

SNAKEFILE_SUFFIXES: Final = ("Snakefile", "snakefile", ".smk")
IMPORT: Final = re.compile(rb"^[ \t]*(?:from|import) (\w+)", re.MULTILINE)
ENVIRONMENT: Final = re.compile(rb"""^[ \t]+conda:\s*["']([^"'{}\n]+\.ya?ml)["']""", re.MULTILINE)
PIN_SUFFIX: Final = ".linux-64.pin.txt"


def starts_snakemake(words: Sequence[str]) -> bool:
    """Return whether a command is ``snakemake`` or ``python -m snakemake``."""
    return words[0] == "snakemake" or tuple(words[1:3]) == ("-m", "snakemake")


def snakefiles_of(words: Sequence[str], code: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the project's Snakefiles if a command starts Snakemake."""
    if not starts_snakemake(words):
        return {}
    return {path: text for path, text in code.items() if path.endswith(SNAKEFILE_SUFFIXES)}


def imports_as_python(snakefiles: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return a Python file with the imports of each Snakefile, which itself is no Python."""
    return {
        f"{path}.py": b"".join(b"import %s\n" % name for name in IMPORT.findall(text))
        for path, text in snakefiles.items()
    }


def rule_environments(words: Sequence[str], code: Mapping[str, bytes]) -> list[str]:
    """Return the environment files that a command or its rules name literally, or their pin files."""
    common = re.findall(r"\0--noria-conda[\0=]([^\0]+)", "\0".join(words))
    has_own = any(word.endswith("conda") and word not in ("--conda", "--noria-conda") for word in words)
    paths = {
        posixpath.normpath(posixpath.join(posixpath.dirname(path), name.decode(errors="replace")))
        for path, text in snakefiles_of(words, code).items()
        for name in ENVIRONMENT.findall(text)
        if has_own
    }
    paths.update(map(posixpath.normpath, common))
    pins = {path: posixpath.splitext(path)[0] + PIN_SUFFIX for path in paths & code.keys()}
    return sorted(pin if pin in code else path for path, pin in pins.items())
