"""Turn a recipe into a lock for the oldest Linux that miners run, whatever this machine's system is."""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal
from urllib.parse import parse_qs, unquote, urlsplit

import msgspec

from noria.jail.conda.channels import CHANNELS_VARIABLE, INSTALL_EXTRA, has_rattler
from noria.jail.conda.locks import LINE, LOCK_LINES_MAX, NOARCH, SUBDIRS, WHEEL_LINE, WHEELS
from noria.market.requester.inside import current_grant
from noria.native.conda.channel_names import USUAL, ChannelNames, shown, without_secrets
from noria.native.conda.lock_files import LockedEnvironment
from noria.native.conda.pip_section import PipSection
from noria.native.conda.pip_solving import CondaDistribution, WheelSolver
from noria.native.conda.recipes import CondaRecipe, RecipeError, lines_to_change
from noria.native.conda.solver_process import PROBLEM_CHARACTERS_MAX, SolverClock
from noria.primitives.voice import tell

TOOL: Final = Path(__file__).with_name("solve_tool.py")
SOLVE_SECONDS: Final = 600
GLIBC: Final = "2.28"
CUDA: Final = "12.0"
"""A driver for any CUDA 12 runs the builds for all of them, and so does a newer one."""
OVERRIDE: Final = "CONDA_OVERRIDE_"
"""With the name of a virtual package, such as ``GLIBC``, this is conda's variable for its version."""


@dataclass(frozen=True, slots=True)
class SolveTarget:
    """The machines for which a lock is made: a channel's folder for their processor, and their GPUs."""

    subdir: str
    has_gpus: bool = False

    def __str__(self) -> str:
        """Return the part of a lock file's name."""
        return f"{self.subdir}-cuda" if self.has_gpus else self.subdir

    @property
    def versions(self) -> dict[str, str]:
        """The versions of the virtual packages that the user can choose."""
        usual = {"GLIBC": GLIBC} | ({"CUDA": CUDA} if self.has_gpus else {})
        return usual | self.overrides

    @property
    def system(self) -> list[tuple[str, str, str]]:
        """The names, versions and builds of conda's virtual packages."""
        processor = next(name for name, subdir in SUBDIRS.items() if subdir == self.subdir)
        system = [("__unix", "0", "0"), ("__linux", "4.18", "0"), ("__archspec", "1", processor)]
        for name, version in self.versions.items():
            if not re.fullmatch(
                r"2\.[0-9]{1,3}" if name == "GLIBC" else r"[0-9]{1,3}(\.[0-9]{1,3}){0,2}", version
            ):
                usual = GLIBC if name == "GLIBC" else CUDA if name == "CUDA" else "8.6"
                raise RecipeError(
                    f"cannot be solved for {name} {version!r:.20}: give {OVERRIDE}{name} a value like {usual}"
                )
            system.append((f"__{name.lower()}", version, "0"))
        return system

    def rejects(self, versions: Mapping[str, str]) -> bool:
        """Return whether the user has chosen other `versions` than a lock's, as far as it states any.

        An unset variable rejects nothing, so that a lock also serves colleagues and submitted scripts.
        """
        return bool(versions) and not self.overrides.items() <= versions.items()

    @property
    def overrides(self) -> dict[str, str]:
        """The `versions` that the user has chosen."""
        names = ("GLIBC", "CUDA", "CUDA_ARCH") if self.has_gpus else ("GLIBC",)
        return {name: value for name in names if (value := os.environ.get(OVERRIDE + name))}


class _ToolAnswer(msgspec.Struct, frozen=True):
    archives: tuple[tuple[int, str, str, str], ...] = ()
    """For each, its channel's place in the request, its path there, its SHA-256 and its MD5."""
    distributions: tuple[CondaDistribution, ...] = ()
    changes: tuple[tuple[str, str, str], ...] = ()
    """For each pin that is not met, its name, its version, and the solution's version if there is one."""
    locked: tuple[tuple[bool, str, str], ...] = ()
    """For each package of a ``pixi.lock``, whether it is for pip, its location and its SHA-256."""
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


def solve(
    recipe: CondaRecipe, target: SolveTarget, subject: str, section: PipSection, file: Path
) -> LockedEnvironment:
    """Return a new lock, or raise `RecipeError`. `subject` names the recipe in the lines of progress.

    The packages that the `section` needs built are stored beside the recipe's `file`.
    """
    refuse_in_script(target)
    if not has_rattler():
        raise RecipeError(f"has no current lock, and solving needs py-rattler: {INSTALL_EXTRA}")
    names = ChannelNames()
    is_pixi = bool(recipe.pixi)
    wheels: list[str] = []
    provided: Sequence[CondaDistribution] = ()
    if is_pixi:
        recipe, wheels = _read_pixi(recipe.pixi, target, subject, section)
    if recipe.is_explicit:
        lock = _completed(_stated_hashes(recipe, names), names, target, subject)
    else:
        lock, provided = _solved(recipe, names, target, subject)
    built = {}
    if section.requirements or section.sources:
        # uv does not report which releases it has skipped.
        caveat = (
            "" if recipe.is_explicit else "; where pip would build a release, an older one's wheel is taken"
        )
        tell(f"{subject}: choosing the wheels for pip{caveat}")
        with WheelSolver.for_lock(
            lock, target.versions["GLIBC"], section, file, SolverClock(subject, SOLVE_SECONDS)
        ) as solver:
            if is_pixi:
                for source in section.sources:
                    solver.build(source)
            else:
                wheels = (
                    solver.exactly(section.requirements)
                    if recipe.is_explicit
                    else solver.beside(provided, is_export=recipe.is_export)
                )
            built = solver.built
    _check_count(len(lock) + len(wheels))
    return LockedEnvironment(tuple(sorted([*lock, *wheels])), built=tuple(built.values()))


def _solved(
    recipe: CondaRecipe, names: ChannelNames, target: SolveTarget, subject: str
) -> tuple[tuple[str, ...], Sequence[CondaDistribution]]:
    """Return the lock of conda's packages, and their Python distributions if pip needs to know them."""
    channels, specs = _request(recipe, names, subject)
    has_defaults = not recipe.channels or any(map(names.is_defaults, recipe.channels))
    modes = {
        "reads_metadata": bool(recipe.pip),
        "may_change": "versions" if recipe.is_export else "builds" * has_defaults,
    }
    answer = _ask(list(map(names.url_of, channels)), specs, [target.subdir, NOARCH], target, subject, **modes)
    if answer.kind:
        given = {spec: place for spec, place in recipe.places.items() if spec in recipe.specs}
        places = {re.split(r"[^\w.-]", spec.rpartition("::")[2].lower())[0]: at for spec, at in given.items()}
        raise RecipeError(_explain(answer, channels, target, places))
    if count := sum(old == new for _, old, new in answer.changes):
        tell(f"{subject}: {count} of its packages keep their versions, but get other builds")
    if moved := [f"{name} {old} to {new}" for name, old, new in answer.changes if new not in ("", old)]:
        tell(f"{subject}: has no solution with all of its versions, so the lock changes {', '.join(moved)}")
    if gone := [name for name, _, new in answer.changes if not new]:
        tell(f"{subject}: leaves out {', '.join(gone)}, which no other package needs here")
    return _lock(
        {path: sha256 for path, (sha256, _) in answer.hashes(channels).items()}
    ), answer.distributions


def _read_pixi(
    text: str, target: SolveTarget, subject: str, section: PipSection
) -> tuple[CondaRecipe, list[str]]:
    """Return a ``pixi.lock`` as an explicit recipe and the lines of its wheels. `section` gets the rest."""
    answer = _run_tool({"pixi": text, "subdir": target.subdir}, subject)
    if answer.kind:
        raise RecipeError(f"is no valid pixi.lock ({without_secrets(answer.problem):.300}): run `pixi lock`")
    if not answer.locked:
        remedy = f"run `pixi workspace platform add {target.subdir}`"
        raise RecipeError(f"has no default environment for {target.subdir}: {remedy}")
    urls = []
    wheels = []
    for is_for_pip, location, sha256 in answer.locked:
        url = urlsplit(location.removeprefix("direct+"))
        line = f"{WHEELS}{unquote(url.path.rpartition('/')[2])}#{sha256}"
        if not is_for_pip:
            urls.append(f"{location}#{sha256}")
        elif location.startswith("http") and re.fullmatch(WHEEL_LINE, line):
            wheels.append(line)
        elif url.scheme.startswith("git+"):
            # Pixi writes the commit where pip expects the subfolder.
            inner = "".join(f"subdirectory={one}" for one in parse_qs(url.query).get("subdirectory", ()))
            pinned = f"{location.partition('#')[0].partition('?')[0]}@{url.fragment}#{inner}"
            section.read([(pinned.removesuffix("#"), "the lock")], Path())
        else:
            checked = f"{url.geturl()}#sha256={sha256}" if url.scheme and sha256 else url.geturl()
            section.read([(f"-e {checked}", "the lock")], Path())
    return CondaRecipe(tuple(urls), is_explicit=True), wheels


def _request(recipe: CondaRecipe, names: ChannelNames, subject: str) -> tuple[list[str], list[str]]:
    """Return the names of the channels by their priority, and the packages with their channels' URLs."""
    listed = [each for each in recipe.channels if each != "nodefaults"]
    channels = [
        names.name_of(each, recipe.places.get(each, "")) for each in listed if not names.is_defaults(each)
    ]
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
            channels.append(names.name_of(mention, recipe.places.get(spec, "")))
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
        raise RecipeError(_explain(answer, channels, target, {}))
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
    urls: list[str], specs: list[str], subdirs: list[str], target: SolveTarget, subject: str, **modes: object
) -> _ToolAnswer:
    request = {"channels": urls, "specs": specs, "subdirs": subdirs, "system": target.system}
    tell(f"{subject}: {'looking up its hashes' if modes.get('is_explicit') else f'solving for {target}'}")
    return _run_tool(
        {"is_explicit": False, "reads_metadata": False, "may_change": "", **request, **modes}, subject
    )


def _run_tool(request: Mapping[str, object], subject: str) -> _ToolAnswer:
    """Run the tool. Any exception, such as Ctrl-C's, ends it."""
    given = json.dumps({**request, "seconds": 2 * SOLVE_SECONDS}).encode()
    tool = SolverClock(subject, SOLVE_SECONDS).run([sys.executable, "-P", str(TOOL)], given)
    try:
        return msgspec.json.decode(tool.stdout, type=_ToolAnswer)
    except msgspec.MsgspecError:
        last = " ".join(without_secrets(tool.stderr.decode(errors="replace")).split())[-300:]
        raise RecipeError(
            f"has made the solver fail with status {tool.returncode} ({last}): check the file, the free "
            "memory, and that py-rattler has version 0.30"
        ) from None


def _explain(
    answer: _ToolAnswer, channels: Sequence[str], target: SolveTarget, places: Mapping[str, str]
) -> str:
    """Add a remedy, and the `places` of the packages, to the solver's words."""
    problem = without_secrets(answer.problem).strip()[:PROBLEM_CHARACTERS_MAX]
    lines = lines_to_change(problem, places)
    if answer.kind == "spec":
        return f"has {problem} in place of a package such as r-base=4.4: correct it.{lines}"
    if answer.kind == "channel":
        return (
            f"needs a channel that is unknown or out of reach ({' '.join(problem.split())}): check the names "
            f"{', '.join(channels)} and the network, or name a mirror in {CHANNELS_VARIABLE}"
        )
    remedy = "check the names, and loosen the versions, as `conda env export --from-history` does"
    if "__cuda" in problem and not target.has_gpus:
        remedy = "builds for CUDA need a call with GPUs"
    elif "__cuda_arch" in problem:
        remedy = f"set {OVERRIDE}CUDA_ARCH to the lowest compute capability of the miners' GPUs, such as 8.0"
    elif "__cuda" in problem:
        remedy = "if the miners' drivers are newer, set CONDA_OVERRIDE_CUDA to their version of CUDA"
    elif "__glibc" in problem:
        remedy = f"if the miners' systems are newer, set {OVERRIDE}GLIBC to their version of glibc"
    elif USUAL not in channels:
        remedy = f"add {USUAL} to its channels, or {remedy}"
    place = f"for {target} with glibc {target.versions['GLIBC']} in {', '.join(channels)}"
    if missing := re.search(r"No candidates were found for (.+?)(?: \*)?\.?$", problem):
        return f"needs {missing[1]}, which does not exist {place}: {remedy}.{lines}"
    return f"has no solution {place}: {remedy}.{lines}\n{problem}"
