"""Compares the programs of a miner's system that a job has started with this machine's."""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping, Set
from functools import cache
from pathlib import Path
from typing import Final

from noria.workflows.files.inputs import is_plain_path
from noria.workflows.jail.lacks import some
from noria.workflows.jail.orders import PROGRAMS_MAX, Build
from noria.workflows.jail.traces import build_of

SHELLS: Final = frozenset({"sh", "bash"})
"""A rule runs in the machine's shell, and so do the scripts that it starts."""
_UTILITIES: Final = """
    [ awk base64 basename cat chmod cksum cmp comm cp csplit cut date dd diff dirname du echo egrep env expand
    expr false fgrep file find fmt fold gawk grep head install join kill ln ls mawk md5sum mkdir mkfifo mktemp
    mv nice nl nohup od paste printenv printf pwd readlink realpath rev rm rmdir sed seq sha1sum sha256sum
    sha512sum shuf sleep sort split stat stdbuf sync tac tail tee test time timeout touch tr true truncate
    unexpand uniq unlink wc which xargs yes
    bunzip2 bzcat bzip2 gunzip gzip tar unxz unzip xz xzcat zcat zgrep zip curl rsync wget
    df fc-list free getconf hostname id ldconfig ldd locale lsb_release lscpu nproc nvidia-smi ps uname whoami
"""
UTILITIES: Final = frozenset(_UTILITIES.split())
"""Scripts rely on all versions of these alike: the standard utilities, the programs that pack or fetch data,
and those that describe the machine. But ``awk`` may be gawk or mawk, and any of them may be BusyBox."""
SYSTEM_FOLDERS: Final = ("/bin", "/sbin", "/usr/bin", "/usr/sbin", "/usr/local/bin")
OTHER_BUILD: Final = (
    "it starts {names}, of which its machine has another build than yours: add that to the rule's conda: "
    "file or to --noria-conda. To accept the miners' builds, name yours or its folder in --noria-without"
)
TOO_MANY: Final = f"it starts over {PROGRAMS_MAX} of its machine's programs: give it a conda environment"


def build_reason(builds: Mapping[str, Build], accepted: Set[str]) -> str:
    """Say why a job that has started these `builds` may differ here; nothing if they are `accepted`."""
    if len(builds) > PROGRAMS_MAX:
        return TOO_MANY
    folders = {*SYSTEM_FOLDERS, *map(os.path.abspath, os.get_exec_path())}
    others = set()
    for path, build in builds.items():
        name = Path(path).name
        if not is_plain_path(path) or name in SHELLS:
            continue
        first = shutil.which(name)
        own = shutil.which(path) or first
        # A shell here may start another program of this name, which the user has then accepted.
        spellings = {Path(one) for one in (own, first) if one}
        is_accepted = any(str(one) in accepted or str(one.parent) in accepted for one in spellings)
        # A miner chooses the path, and must not have this machine read any large file.
        if own and str(Path(own).parent) in folders and not is_accepted and _differs(Path(own), build):
            others.add(own)
    return OTHER_BUILD.format(names=some(sorted(others))) if others else ""


def is_utility(path: str) -> bool:
    """Return whether a job may find a program in another folder than this machine has it."""
    folder, name = os.path.split(path)
    return folder.endswith("bin") and (name in UTILITIES or name in SHELLS)


def _differs(own: Path, build: Build) -> bool:
    real = own.resolve()
    if own.name in UTILITIES:
        return real.name != build[0] and (own.name == "awk" or "busybox" in (real.name, build[0]))
    try:
        return _digest(str(real), real.stat().st_ctime_ns) != build[1]
    except OSError:
        return True


@cache
def _digest(path: str, _changed_ns: int) -> str:
    return build_of(path)[1]
