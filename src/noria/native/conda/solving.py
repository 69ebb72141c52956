"""Turn a recipe into a lock for the oldest Linux that miners run, whatever this machine's system is."""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal
from urllib.parse import unquote

import msgspec

from noria.jail.conda.channels import CHANNELS_VARIABLE, INSTALL_EXTRA, has_rattler
from noria.jail.conda.locks import LINE, LOCK_LINES_MAX, NOARCH, SUBDIRS
from noria.market.requester.inside import current_grant
from noria.native.conda.channel_names import USUAL, ChannelNames, shown, without_secrets
from noria.native.conda.pip_solving import CondaDistribution, WheelSolver
from noria.native.conda.recipes import CondaRecipe, RecipeError
from noria.native.conda.solver_process import PROBLEM_CHARACTERS_MAX, SolverClock
from noria.primitives.voice import tell

TOOL: Final = Path(__file__).with_name("solve_tool.py")
SOLVE_SECONDS: Final = 600
SYSTEM: Final = (("__unix", "0", "0"), ("__linux", "4.18", "0"), ("__glibc", "2.28", "0"))
CUDA: Final = "12.0"
"""A driver for any CUDA 12 runs the builds for all of them, and so does a newer one."""


@dataclass(frozen=True, slots=True)
class SolveTarget:
    """The machines for which a lock is made: a channel's folder for their processor, and their GPUs."""

    subdir: str
    has_gpus: bool = False

    def __str__(self) -> str:
        """Return the part of a lock file's name."""
        return f"{self.subdir}-cuda" if self.has_gpus else self.subdir

    @property
    def system(self) -> list[tuple[str, str, str]]:
        """The names, versions and builds of conda's virtual packages."""
        processor = next(name for name, subdir in SUBDIRS.items() if subdir == self.subdir)
        system = [*SYSTEM, ("__archspec", "1", processor)]
        if self.has_gpus:
            version = os.environ.get("CONDA_OVERRIDE_CUDA") or CUDA
            if not re.fullmatch(r"[0-9]{1,3}(\.[0-9]{1,3}){0,2}", version):
                raise RecipeError(f"cannot be solved for CUDA {version!r:.20}: correct CONDA_OVERRIDE_CUDA")
            system.append(("__cuda", version, "0"))
        return system


class _ToolAnswer(msgspec.Struct, frozen=True):
    archives: tuple[tuple[int, str, str, str], ...] = ()
    """For each, its channel's place in the request, its path there, its SHA-256 and its MD5."""
    distributions: tuple[CondaDistribution, ...] = ()
    kind: Literal["", "spec", "conflict", "channel"] = ""
    problem: str = ""

    def hashes(self, channels: Sequence[str]) -> dict[str, tuple[str, str]]:
        """Return the SHA-256 and MD5 for each ``channel/subdir/file``."""
        return {f"{channels[at]}/{unquote(path)}": (sha256, md5) for at, path, sha256, md5 in self.archives}


def stated_lock(recipe: CondaRecipe) -> tuple[str, ...]:
    """Return the lock of an explicit recipe that has all its SHA-256 hashes; otherwise nothing."""
    if not recipe.is_explicit or recipe.pip:
        return ()
    hashes = _stated_hashes(recipe, ChannelNames())
    return _lock(hashes) if all(len(each) == 64 for each in hashes.values()) else ()


def refuse_in_script(target: SolveTarget) -> None:
    """Raise `RecipeError` in a submitted script, which reaches no channel."""
    if current_grant() is not None:
        flag = " --gpus" if target.has_gpus else ""
        raise RecipeError(
            "has no current lock, and a submitted script cannot solve: list the packages in a file, run "
            f"`noria conda lock{flag} FILE`, and send the file and its lock with the script"
        )


def solve(recipe: CondaRecipe, target: SolveTarget, subject: str) -> tuple[str, ...]:
    """Return a new lock, or raise `RecipeError`. `subject` names the recipe in the lines of progress."""
    refuse_in_script(target)
    if not has_rattler():
        raise RecipeError(f"has no current lock, and solving needs py-rattler: {INSTALL_EXTRA}")
    names = ChannelNames()
    if recipe.is_explicit:
        lock = _completed(_stated_hashes(recipe, names), names, target, subject)
        provided: Sequence[CondaDistribution] = ()
    else:
        channels, specs = _request(recipe, names, subject)
        urls = list(map(names.url_of, channels))
        subdirs = [target.subdir, NOARCH]
        answer = _ask(urls, specs, subdirs, target, subject, reads_metadata=bool(recipe.pip))
        if answer.kind:
            raise RecipeError(_explain(answer, channels, target))
        lock = _lock({path: sha256 for path, (sha256, _) in answer.hashes(channels).items()})
        provided = answer.distributions
    if not recipe.pip:
        return lock
    # uv does not report which releases it has skipped.
    caveat = "" if recipe.is_explicit else "; where pip would build a release, an older one's wheel is taken"
    tell(f"{subject}: choosing the wheels for pip{caveat}")
    solver = WheelSolver.for_lock(lock, SolverClock(subject, SOLVE_SECONDS))
    wheels = solver.exactly(recipe.pip) if recipe.is_explicit else solver.beside(provided, recipe.pip)
    _check_count(len(lock) + len(wheels))
    return tuple(sorted([*lock, *wheels]))


def _request(recipe: CondaRecipe, names: ChannelNames, subject: str) -> tuple[list[str], list[str]]:
    """Return the names of the channels by their priority, and the packages with their channels' URLs."""
    listed = [each for each in recipe.channels if each != "nodefaults"]
    channels = [names.name_of(each) for each in listed if not names.is_defaults(each)]
    has_defaults = len(channels) < len(listed)
    if has_defaults or not channels:
        channels.append(USUAL)
    specs = []
    for spec in recipe.specs:
        mention, _, package = spec.rpartition("::")
        mention = re.sub(rf"/({'|'.join([*SUBDIRS.values(), NOARCH])})\Z", "", mention.strip())
        if "://" in package or re.search(r"\b(channel|url)\s*=.*\]", package):
            raise RecipeError(f"has {shown(spec)}: write it as CHANNEL::NAME=VERSION=BUILD")
        if names.is_defaults(mention):
            has_defaults = True
            channels.append(USUAL)
        elif mention:
            channels.append(names.name_of(mention))
            package = f"{names.url_of(channels[-1])}::{package}"
        specs.append(package)
    if has_defaults:
        tell(f"{subject}: skips Anaconda's channel `defaults`, and uses {USUAL} in its place")
    return list(dict.fromkeys(channels)), specs


def _stated_hashes(recipe: CondaRecipe, names: ChannelNames) -> dict[str, str]:
    """Return the paths of an explicit recipe's archives, each with its SHA-256, its MD5, or no hash."""
    hashes = {}
    for line in recipe.specs:
        url, _, digest = line.partition("#")
        path = names.path_of(url.strip())
        digest = digest.lower().removeprefix("sha256:").removeprefix("md5:")
        if (subdir := path.split("/")[1]) not in (*SUBDIRS.values(), NOARCH):
            raise RecipeError(f"is a lock for {subdir!r:.40}: name one for Linux, or its environment.yml")
        if not re.fullmatch(LINE, f"{path}#{'0' * 64}") or path.rpartition("/")[2].count("-") < 2:
            raise RecipeError(f"has {shown(url)} in place of an archive's URL: run `conda list --explicit`")
        if not re.fullmatch(r"([0-9a-f]{32}){0,2}", digest):
            raise RecipeError(f"has a hash for {path} that is neither MD5 nor SHA-256: correct it")
        hashes[path] = digest
    packages = [_package(path) for path in hashes]
    if len(set(packages)) < len(recipe.specs):
        raise RecipeError("has a package twice: keep one line for each")
    if len({path.split("/")[1] for path in hashes} - {NOARCH}) > 1:
        raise RecipeError("has packages for two processors: keep those of one")
    return hashes


def _package(path: str) -> str:
    return path.rpartition("/")[2].rsplit("-", 2)[0]


def _completed(
    hashes: dict[str, str], names: ChannelNames, target: SolveTarget, subject: str
) -> tuple[str, ...]:
    """Look up the SHA-256 hashes that an explicit lock lacks."""
    lacking = [path for path, digest in hashes.items() if len(digest) < 64]
    if not lacking:
        return _lock(hashes)
    channels = sorted({path.split("/")[0] for path in lacking})
    subdirs = sorted({path.split("/")[1] for path in lacking} | {NOARCH})
    urls = list(map(names.url_of, channels))
    answer = _ask(urls, list(map(_package, lacking)), subdirs, target, subject, is_explicit=True)
    if answer.kind:
        raise RecipeError(_explain(answer, channels, target))
    listed = answer.hashes(channels)
    found = {}
    for path in lacking:
        if path not in listed:
            raise RecipeError(
                f"has {path}, but the channel does not list that: write the lock with `conda list --explicit "
                "--sha256`, or name its environment.yml"
            )
        found[path], md5 = listed[path]
        if hashes[path] not in ("", md5):
            raise RecipeError(f"has another MD5 for {path} than the channel: find out which has changed")
    return _lock(hashes | found)


def _check_count(count: int) -> None:
    if count > LOCK_LINES_MAX:
        raise RecipeError(
            f"needs {count:,} packages, but a call has at most {LOCK_LINES_MAX}: divide it between the calls"
        )


def _lock(hashes: dict[str, str]) -> tuple[str, ...]:
    if not hashes:
        raise RecipeError("needs no package: add one, or remove the option")
    _check_count(len(hashes))
    for path, sha256 in hashes.items():
        if not re.fullmatch(LINE, f"{path}#{sha256}"):
            raise RecipeError(
                f"needs {path!r:.200}, which lacks a SHA-256 or a plain name: pin another build"
            )
    return tuple(sorted(f"{path}#{sha256}" for path, sha256 in hashes.items()))


def _ask(
    urls: list[str],
    specs: list[str],
    subdirs: list[str],
    target: SolveTarget,
    subject: str,
    *,
    is_explicit: bool = False,
    reads_metadata: bool = False,
) -> _ToolAnswer:
    """Run the tool. Any exception, such as Ctrl-C's, ends it."""
    request = {"channels": urls, "specs": specs, "subdirs": subdirs, "system": target.system}
    tell(f"{subject}: {'looking up its hashes' if is_explicit else f'solving for {target}'}")
    modes = {"is_explicit": is_explicit, "reads_metadata": reads_metadata, "seconds": 2 * SOLVE_SECONDS}
    given = json.dumps(request | modes).encode()
    tool = SolverClock(subject, SOLVE_SECONDS).run([sys.executable, "-P", str(TOOL)], given)
    try:
        return msgspec.json.decode(tool.stdout, type=_ToolAnswer)
    except msgspec.MsgspecError:
        last = " ".join(without_secrets(tool.stderr.decode(errors="replace")).split())[-300:]
        raise RecipeError(
            f"has made the solver fail with status {tool.returncode} ({last}): check the file, the free "
            "memory, and that py-rattler has version 0.30"
        ) from None


def _explain(answer: _ToolAnswer, channels: Sequence[str], target: SolveTarget) -> str:
    """Add a remedy to the solver's words."""
    problem = without_secrets(answer.problem).strip()[:PROBLEM_CHARACTERS_MAX]
    if answer.kind == "spec":
        return f"has {problem} in place of a package such as r-base=4.4: correct it"
    if answer.kind == "channel":
        return (
            f"needs a channel that is unknown or out of reach ({' '.join(problem.split())}): check the names "
            f"{', '.join(channels)} and the network, or name a mirror in {CHANNELS_VARIABLE}"
        )
    remedy = "check the names, and loosen the versions, as `conda env export --from-history` does"
    if "__cuda" in problem and not target.has_gpus:
        remedy = "builds for CUDA need a call with GPUs"
    elif "__cuda" in problem:
        remedy = "if the miners' drivers are newer, set CONDA_OVERRIDE_CUDA to their version of CUDA"
    elif USUAL not in channels:
        remedy = f"add {USUAL} to its channels, or {remedy}"
    place = f"for {target} with glibc 2.28 in {', '.join(channels)}"
    if missing := re.search(r"No candidates were found for (.+?)(?: \*)?\.?$", problem):
        return f"needs {missing[1]}, which does not exist {place}: {remedy}"
    return f"has no solution {place}: {remedy}.\n{problem}"
