"""Adapts a copy of a shell script to a jail: it gets Unix line ends, and conda's commands work in it.

A jail has no conda. Its one environment, that of ``--conda``, is active from the start. So the lines that
load conda become ``:``, and a shell function stands in for it. Every line keeps its number.
"""

from __future__ import annotations

import codecs
import re
from typing import Final

SHELL_SUFFIXES: Final = (".sh", ".bash", ".slurm", ".sbatch", ".pbs")
SHELL: Final = r"(?:[\w./-]*/)?(?:ba|da|z|k)?sh"
_COMMENT: Final = re.compile(r"(?m)^[ \t]*#.*")
_START: Final = r"""((?:(?m:^)|[;&|({]|\b(?:then|do|else|if)\b|(?:sh|pipefail)(?: -\w+)+ ["']?)[ \t]*)"""
"""What comes before a command. In other places, as after ``echo``, the same words are only text."""
_PATH: Final = r"(?:\$\((?:[^()\n]|\([^()\n]*\))*\)|`[^`\n]*`|[^\s;&|()`]){0,200}?"
"""Without a limit on its length, the patterns would need quadratic time for a long line of data."""
_SOURCE: Final = rf"{_START}(?:source|\.)[ \t]+"
_PROGRAM: Final = re.compile(
    rf"""{_START}(?:[\w./~${{}}-]{{0,200}}/)?(?:conda|mamba|micromamba)(?=[ \t]+(?:(?:de)?activate|run)\b)"""
)
_OLD_FORM: Final = re.compile(
    rf"""{_SOURCE}(?:{_PATH}(?:conda|mamba|forge){_PATH}/(?<!env/bin/)"""
    rf"""|{_PATH}/(?=activate"?[ \t]+["'A-Za-z$/~])|)((?:de)?activate)"?(?![^\s;&|)])"""
)
"""``source activate NAME``. The file of a virtual environment has the same name, but takes no argument."""
_LOADS_CONDA: Final = re.compile(
    rf"""{_SOURCE}{_PATH}profile\.d/(?:conda|mamba|micromamba)\.sh["']?(?![^\s;&|)])"""
    rf"""|{_START}eval[ \t]+"?\$\([^\n;]{{0,200}}?\bshell(?:\.\w+)?'? '?hook[^\n)]*\)"?"""
)
_MAY_LOAD_CONDA: Final = re.compile(
    rf"""{_SOURCE}{_PATH}/\.bash(?:rc|_profile)["']?(?![^\s;&|)])"""
    rf"|{_START}module[ \t]+(?:load|add)[ \t]+[\w./-]*(?i:conda|mamba|forge)[\w./-]*(?=[ \t]*(?:\Z|[\n;&|#]))"
)
_ACTIVATION: Final = re.compile(
    rf"""{_START}conda[ \t]+(?:activate\b(?:[ \t]+--[\w-]+)*|run(?:[ \t]+--[\w-]+)*?"""
    r"""[ \t]+(?:-[np]|--name|--prefix))[ \t]*([^\s;&|)#]*)"""
)
_STAND_IN: Final = """\
noria_conda() { [ "${1##*/}" = base ] && return; set -- "${1##*/}" "${TMPDIR:-/tmp}/.noria-conda";
[ -e "$2" ] || printf %s "$1" > "$2"; [ -n "${CONDA_PREFIX-}" ] && [ "$(cat "$2")" = "$1" ] && return;
echo "noria: cannot activate $1: a job has only one conda environment, that of --conda" >&2; exit 1; };
conda() { case ${1-} in
activate) shift; set -- base "$@"; shift $(($# - 1)); noria_conda "$1";;
run) shift; while case $1 in -[np]|--name|--prefix) noria_conda "$2"; shift;; --cwd) false;; -*) ;; *) false;;
esac; do shift; done; "$@";;
deactivate|shell*|init|info|config) ;;
*) command conda "$@";; esac; };
[ -z "${BASH-}" ] || export -f conda noria_conda;
""".replace("\n", " ")
"""It remembers the first environment's name, and ends a script that asks for another, as in a loop."""


def is_shell_script(data: bytes) -> bool:
    """Return whether a shell reads a file that is run: it names one after ``#!``, or has no such line."""
    line = data.removeprefix(codecs.BOM_UTF8).partition(b"\n")[0]
    return not line.startswith(b"#!") or bool(re.search(rf"[!\s]{SHELL}(?!\S)".encode(), line))


def adapted(data: bytes) -> bytes:
    """Return what a jail gets in place of a script. Another language than the shell's keeps its body."""
    text = _unix_text(data)
    if "\0" in text:
        # An archive may follow the code, as in an installer.
        return data
    if is_shell_script(data) and (plain := _without_conda(text)) is not None:
        start = plain.find("\n") + 1 if plain.startswith("#!") else 0
        text = plain[:start] + _STAND_IN + plain[start:]
    return text.encode(errors="surrogateescape")


def code_of(data: bytes) -> str:
    """Return the lines of a script that would run in a jail, without comments."""
    text = _COMMENT.sub("", _unix_text(data))
    return (_without_conda(text) or text) if is_shell_script(data) else text


def activations(code: str) -> list[str]:
    """Return the names of the conda environments that the `code_of` a script uses, in their order."""
    words = (word.strip("\"'").rstrip("/") for _, word in _ACTIVATION.findall(code))
    return [word.rpartition("/")[2] or "base" for word in words]


def _unix_text(data: bytes) -> str:
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        data = data.decode("utf-16", "replace").encode()
    text = data.decode(errors="surrogateescape").removeprefix("\ufeff")
    if not is_shell_script(data):
        return re.sub(r"\A(.*)\r\n", r"\1\n", text)
    # If only lines in the middle have such ends, they are the data of a here-document.
    is_from_windows = text.partition("\n")[0].endswith("\r") or text.endswith("\r\n")
    return text.replace("\r\n", "\n") if is_from_windows else text


def _without_conda(text: str) -> str | None:
    """Remove the lines that load conda, and spell its commands in one way. Return None if there are none."""
    # The patterns are too slow for each line of a map.
    if not re.search("conda|mamba|activate", text):
        return None
    text, loads = _LOADS_CONDA.subn(r"\1\2:", text)
    text, uses = _PROGRAM.subn(r"\1conda", _OLD_FORM.sub(r"\1conda \2", text))
    return _MAY_LOAD_CONDA.sub(r"\1\2:", text) if loads or uses else None
