"""Choose the wheels of a ``pip:`` section with uv, which unlike pip can solve for another Python and system.

Conda runs ``pip install --upgrade`` in the new environment. So a package that the section names gets its
newest fitting version, and any other that conda has installed stays unless a requirement excludes it.
To the same end, uv gets each of conda's distributions as a preferred version with conda's own dependencies,
and as an empty wheel in case the index has none. Those that it chooses stay out of the lock.
A package that the client has built counts as one of them, with a fixed version.
"""

from __future__ import annotations

import json
import re
import sys
import tomllib
import venv
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp
from typing import Any, Final
from urllib.parse import unquote, urlsplit
from zipfile import ZipFile

import msgspec
from packaging.requirements import Requirement
from packaging.tags import Tag, compatible_tags, cpython_tags
from packaging.utils import parse_wheel_filename
from packaging.version import InvalidVersion, Version

from noria.jail.conda.channels import INSTALL_EXTRA
from noria.jail.conda.locks import SUBDIRS, WHEEL_LINE, WHEELS, CondaArchive
from noria.jail.packages.index import pip_settings
from noria.jail.protocol.calls import PLATFORMS
from noria.native.conda.built import BuiltPackage, store
from noria.native.conda.channel_names import without_secrets
from noria.native.conda.pip_section import DirectRequirement, PipSection, PipSource
from noria.native.conda.recipes import RecipeError, lines_to_change
from noria.native.conda.solver_process import PROBLEM_CHARACTERS_MAX, SolverClock
from noria.native.dependencies.private_indexes import has_private
from noria.primitives.voice import tell
from noria.work.distributions import normalised, parse

UV_GLIBCS: Final = (17, 28, *range(31, 41))
"""The minor versions of glibc for which uv can solve."""
BUILDS_MAX: Final = 64
_OLD_TAGS: Final = {17: "manylinux2014", 12: "manylinux2010", 5: "manylinux1"}
_PYTHON: Final = re.compile(r"python-(3\.\d+\.\d+)[^-]*-[^-]+?(_cp3\d+t)?\.(?:conda|tar\.bz2)")
_VARIABLES: Final = {
    "PIP_CERT": "SSL_CERT_FILE",
    "PIP_CLIENT_CERT": "SSL_CLIENT_CERT",
    "PIP_PROXY": "ALL_PROXY",
    "PIP_TRUSTED_HOST": "UV_INSECURE_HOST",
}
"""uv's names for pip's settings. Its own are ignored, since miners and all other wheels follow pip's."""
_BUILD_VARIABLES: Final = {"CC": "false", "CXX": "false", "FC": "false", "GIT_TERMINAL_PROMPT": "0"}
"""A build with compiled code would be refused, so it fails at once instead of after minutes."""


class NoWheels(RecipeError):
    """The index's wheels do not meet the requirements. uv takes one that refuses a token for empty."""

    lacking = ""
    """A package that the index has only as source, and that may be built."""


class CondaDistribution(msgspec.Struct, frozen=True):
    """A Python distribution in a conda package, as its own metadata describe it."""

    name: str
    version: str
    requires: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class WheelSolver:
    """Gives the lines of a lock for the `section` of a `file`, or raises `RecipeError`.

    Attributes
    ----------
    glibc
        Its minor version.
    built
        The packages that it has built, by their names.
    """

    python: str
    is_free_threaded: bool
    processor: str
    glibc: int
    section: PipSection
    file: Path
    clock: SolverClock
    scratch: Path
    built: dict[str, BuiltPackage] = field(default_factory=dict)

    @classmethod
    @contextmanager
    def for_lock(
        cls, lock: Sequence[str], glibc: str, section: PipSection, file: Path, clock: SolverClock
    ) -> Iterator[WheelSolver]:
        """Give the solver for the Python among a lock's conda packages."""
        processors = {subdir: processor for processor, subdir in SUBDIRS.items()}
        minor = max((each for each in UV_GLIBCS if each <= Version(glibc).minor), default=UV_GLIBCS[0])
        for archive in map(CondaArchive.of, lock):
            if (found := _PYTHON.fullmatch(archive.file)) and archive.subdir in processors:
                with TemporaryDirectory(prefix="noria-pip-") as scratch:
                    platform = processors[archive.subdir], minor
                    yield cls(found[1], bool(found[2]), *platform, section, file, clock, Path(scratch))
                return
        raise RecipeError("has packages for pip, but no Python 3: add python to conda's packages")

    def beside(self, provided: Sequence[CondaDistribution], *, is_export: bool) -> list[str]:
        """Return the wheels that the section needs beside, or in place of, what conda has `provided`."""
        condas = {normalised(each.name): each for each in provided if _is_usable(each)}
        own, pins = self._build_sources()
        lines = []
        for package in self._solution([*self.section.requirements, *pins], condas | own, is_export=is_export):
            name, version = package["name"], package["version"]
            replaced = condas.get(name)
            if replaced is not None and Version(replaced.version) == Version(version):
                continue
            if replaced is not None:
                tell(
                    f"{self.clock.subject}: pip replaces conda's {replaced.name} {replaced.version} with "
                    f"{version}. To keep it, put {replaced.name}=={replaced.version} in the pip: section"
                )
            if name in self.built:
                continue
            if package.get("wheels") or "sdist" not in package:
                lines.append(self._line(package))
            else:
                self.build(PipSource(f"{name}=={version}", Requirement(name), self._needs(package)))
        if self.section.indexes:
            tell(f"{self.clock.subject}: the miners' owners must have its index in pip's extra-index-url")
        return lines

    def exactly(self, pins: Sequence[str]) -> list[str]:
        """Return a wheel for each pin that has one. A workflow's jobs get the others as files."""
        try:
            return list(map(self._line, self._compile(pins, {}, "--no-deps")))
        except NoWheels:
            if len(pins) > 1:
                return [*self.exactly(pins[: len(pins) // 2]), *self.exactly(pins[len(pins) // 2 :])]
        return []

    def build(self, source: PipSource) -> CondaDistribution:
        """Build a package, which runs its code as pip would, and add it to `built`."""
        line = source.location
        if source.is_folder:
            folder = (self.section.folder / Path(line).expanduser()).resolve()
            if not any((folder / name).is_file() for name in ("pyproject.toml", "setup.py")):
                raise DirectRequirement(
                    f"{source.subject}, which is no folder with a pyproject.toml or setup.py: name such a "
                    "folder, a repository, a URL or a release"
                )
            line = f"-e {folder.as_uri()}"
        if len(self.built) >= BUILDS_MAX:
            raise RecipeError(f"needs more than {BUILDS_MAX} packages built: list some among conda's")
        tell(f"{self.clock.subject}: {source.subject}, which this machine builds")
        installed = Path(mkdtemp(dir=self.scratch))
        # In this mode, setuptools names the source's folder instead of installing an import hook.
        options = ["--config-settings=editable_mode=compat"] * source.is_folder
        options += ["--no-deps", "--link-mode=copy", f"--target={installed}", f"--python={sys.executable}"]
        if problem := self._run(["install", "-r", "-", *options], line, {}):
            raise DirectRequirement(
                f"{source.subject}, which cannot be built here as pure Python: check it, or list it among "
                f"conda's packages.\n{_shortened(problem)}"
            )
        try:
            package, requires = store(installed, self.file, source.subject)
        except OSError as error:
            raise RecipeError(
                f"{source.subject}, which cannot be stored beside it: {error.strerror}"
            ) from error
        self.built[package.name] = package
        return CondaDistribution(package.name, package.version, tuple(requires))

    def _build_sources(self) -> tuple[dict[str, CondaDistribution], list[str]]:
        """Build the section's sources, and those that they name by URL. Return them, and their pins."""
        own = {}
        pins = []
        waiting = [each for each in self.section.sources if self._applies(each.wish, ())]
        known: dict[str, CondaDistribution] = {}
        for source in waiting:
            one = known[source.location] = known.get(source.location) or self.build(source)
            pin = f"{one.name}[{','.join(sorted(source.wish.extras))}]=={one.version}"
            if pin in pins:
                continue
            own[one.name] = one
            pins.append(pin)
            for need in filter(None, map(parse, one.requires)):
                if need.url and self._applies(need, source.wish.extras):
                    waiting.append(PipSource(need.url, need, f"needs {need.name} for {one.name}"))
        return own, pins

    def _applies(self, requirement: Requirement, extras: Iterable[str]) -> bool:
        system = {**PLATFORMS[0], "platform_machine": self.processor, "python_full_version": self.python}
        system["python_version"] = self.python.rpartition(".")[0]
        marker = requirement.marker
        return marker is None or any(marker.evaluate({**system, "extra": each}) for each in ("", *extras))

    def _solution(
        self, requirements: Sequence[str], installed: Mapping[str, CondaDistribution], *, is_export: bool
    ) -> list[dict[str, Any]]:
        """Solve with wheels, and with the source of each package for which uv finds none.

        An export lists what pip has installed one by one, so its versions may contradict each other.
        """
        overrides = self.scratch / "overrides.txt"
        options: list[str] = []
        while True:
            try:
                return self._compile(requirements, installed, *options)
            except NoWheels as error:
                lacking = f"--no-binary={error.lacking}"
                is_hashed = self.section.hashes or self.section.requires_hashes
                if error.lacking and is_hashed and error.lacking not in self.built:
                    # The solver would run the source's code for its metadata, without checking a hash.
                    installed = {**installed, error.lacking: self._build_hashed(error.lacking)}
                elif error.lacking and lacking not in options and len(options) < BUILDS_MAX:
                    options.append(lacking)
                elif is_export and not overrides.exists():
                    tell(f"{self.clock.subject}: taking its versions for pip even where they conflict")
                    overrides.write_text("\n".join(requirements))
                    options.append(f"--overrides={overrides}")
                else:
                    raise

    def _build_hashed(self, name: str) -> CondaDistribution:
        """Build a release without a wheel. uv compares its archive with the section's hashes first."""
        named = (each for each in map(Requirement, self.section.requirements) if self._applies(each, ()))
        pins = [f"{name}{each.specifier}" for each in named if normalised(each.name) == name]
        if not (pins and (hashes := self.section.hashes.get(name))):
            raise RecipeError(
                f"has hashes for pip, but none for {name}, which must be built: add its version and hash"
            )
        line = " ".join([pins[0], *(f"--hash=sha256:{each}" for each in sorted(hashes))])
        subject = f"needs {name} for pip in {self.section.places[name]}"
        return self.build(PipSource(line, Requirement(name), subject))

    def _compile(
        self, requirements: Sequence[str], installed: Mapping[str, CondaDistribution], *options: str
    ) -> list[dict[str, Any]]:
        """Return the packages of uv's solution, as ``pylock.toml`` describes them."""
        solution = self.scratch / "pylock.toml"
        named = {normalised(Requirement(line).name) for line in requirements}
        solution.write_text(_preferences({n: each for n, each in installed.items() if n not in named}))
        (self.scratch / "constraints.txt").write_text("\n".join(self.section.constraints))
        for name, each in installed.items():
            _write_empty_wheel(name, Version(each.version), self.scratch)
        words = ["compile", "-", f"--output-file={solution}", f"--constraints={self.scratch}/constraints.txt"]
        words += [f"--python={self._interpreter()}", "--only-binary=:all:", "--generate-hashes", *options]
        words += [f"--python-platform={self.processor}-manylinux_2_{self.glibc}"]
        words += ["--prerelease=allow"] * self.section.allows_prereleases
        if problem := self._run(words, "\n".join(requirements), installed):
            raise self._failure(problem)
        return list(tomllib.loads(solution.read_text("utf-8")).get("packages", []))

    def _interpreter(self) -> Path:
        """Return a Python for uv. No option asks for free-threaded wheels, so this one claims that ABI."""
        if not self.is_free_threaded:
            return Path(sys.executable)
        venv.create(folder := self.scratch / "python", symlinks=True)
        for site in folder.glob("lib/*/site-packages"):
            (site / "abi.pth").write_text(
                "import sysconfig; sysconfig.get_config_vars()['Py_GIL_DISABLED'] = 1"
            )
        return folder / "bin/python"

    def _run(self, words: Sequence[str], given: str, installed: Mapping[str, CondaDistribution]) -> str:
        """Run ``uv pip``, and return its words if it fails. No URL reaches its command line."""
        settings = pip_settings(Path(sys.executable))
        variables = {name: value for name, value in settings.items() if not name.startswith("UV_")}
        for name in _VARIABLES.keys() & settings.keys():
            variables[_VARIABLES[name]] = " ".join(settings[name].split())
        configuration = self.scratch / "uv.toml"
        lines = _sources(self.section.indexes, settings, self.scratch) + _metadata(installed)
        configuration.write_text("\n".join(lines), "utf-8")
        command = [_uv(), "pip", *words, "--quiet", "--color=never", "--system-certs"]
        command += [f"--cache-dir={self.scratch / 'cache'}", f"--config-file={configuration}"]
        done = self.clock.run(
            [*command, f"--python-version={self.python}"], given.encode(), variables | _BUILD_VARIABLES
        )
        # Some indexes have their token in the path.
        log = re.sub(
            r"(https?://[^/\s]+/)\S+", r"\1...", without_secrets(done.stderr.decode(errors="replace"))
        )
        return " ".join(log.split()) or f"status {done.returncode}" if done.returncode else ""

    def _failure(self, log: str) -> RecipeError:
        words = _shortened(log)
        lines = lines_to_change(log.partition("The build backend")[0], self.section.places)
        if not re.search("No solution found|Failed to (download and )?build", log):
            return RecipeError(
                f"cannot get its packages for pip: check the network and pip's settings.{lines}\n{words}"
            )
        error = NoWheels(
            f"has packages for pip that no wheels for Python {self.python} and glibc 2.{self.glibc} "
            "satisfy: check the names, the versions and any token of the index, and list a compiled package "
            f"without a wheel among conda's packages.{lines}\n{words}"
        )
        lacking = re.search(r"Wheels are required for `([\w.-]+)`", log)
        if lacking and self.section.only_binary.isdisjoint([":all:", lacking[1]]):
            error.lacking = lacking[1]
        return error

    def _needs(self, package: Mapping[str, Any]) -> str:
        place = self.section.places.get(package["name"])
        return f"needs {package['name']} {package.get('version')} for pip{f' in {place}' if place else ''}"

    def _line(self, package: Mapping[str, Any]) -> str:
        """Return the line of the wheel that pip would prefer."""
        ranks = {tag: -rank for rank, tag in reversed(list(enumerate(self._tags())))}
        candidates = []
        for wheel in package.get("wheels", []):
            file = unquote(urlsplit(wheel.get("url", "")).path or wheel["path"]).rpartition("/")[2]
            line = f"{WHEELS}{file}#{wheel.get('hashes', {}).get('sha256')}"
            if re.fullmatch(WHEEL_LINE, line):
                _, _, build, tags = parse_wheel_filename(file)
                candidates += [(ranks[tag], build, line) for tag in tags & ranks.keys()]
        if not candidates:
            raise NoWheels(
                f"{self._needs(package)}, but the index gives no portable wheel of it with a SHA-256 hash: "
                "list it among conda's packages"
            )
        if hashes := self.section.hashes.get(package["name"]):
            candidates = [each for each in candidates if each[2][-64:] in hashes]
        elif self.section.requires_hashes:
            raise RecipeError(f"{self._needs(package)}, and has --require-hashes: add its version and hash")
        if not candidates:
            raise RecipeError(
                f"{self._needs(package)}, but no wheel of it for the miners has one of that line's hashes: "
                "find out whether the index has changed, or add the hashes for Linux"
            )
        return max(candidates)[2]

    def _tags(self) -> list[Tag]:
        """Return the tags of the wheels that every miner can use, the best first."""
        version = Version(self.python).release[:2]
        systems: list[str] = []
        for minor in range(self.glibc, 4, -1):
            systems += filter(None, [f"manylinux_2_{minor}", _OLD_TAGS.get(minor)])
        platforms = [f"{system}_{self.processor}" for system in (*systems, "linux")]
        interpreter = f"cp{version[0]}{version[1]}"
        abi = interpreter + ("m" if version < (3, 8) else "t" if self.is_free_threaded else "")
        return [*cpython_tags(version, [abi], platforms), *compatible_tags(version, interpreter, platforms)]


def _shortened(log: str) -> str:
    """Keep both ends of uv's words, since a build's own error comes last."""
    half = PROBLEM_CHARACTERS_MAX // 2
    return log if len(log) <= 2 * half else f"{log[:half]} ... {log[-half:]}"


def _uv() -> str:
    try:
        from uv import find_uv_bin

        return find_uv_bin()
    except (ImportError, FileNotFoundError) as error:
        raise RecipeError(f"has packages for pip, and choosing them needs uv: {INSTALL_EXTRA}") from error


def _is_usable(distribution: CondaDistribution) -> bool:
    """Return whether a requirement can name a distribution. pip ignores the others too."""
    try:
        Version(distribution.version)
    except InvalidVersion:
        return False
    return bool(re.fullmatch(r"[A-Za-z0-9]([A-Za-z0-9._-]{0,99}[A-Za-z0-9])?", distribution.name))


def _write_empty_wheel(name: str, version: Version, folder: Path) -> None:
    stem = f"{name.replace('-', '_')}-{version}"
    with ZipFile(folder / f"{stem}-py3-none-any.whl", "w") as wheel:
        wheel.writestr(
            f"{stem}.dist-info/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
        )
        wheel.writestr(f"{stem}.dist-info/WHEEL", "Wheel-Version: 1.0\n")
        wheel.writestr(f"{stem}.dist-info/RECORD", "")


def _preferences(kept: Mapping[str, CondaDistribution]) -> str:
    """Return an earlier solution, whose versions uv keeps where it can."""
    packages = (f'{{name = "{name}", version = "{Version(each.version)}"}}' for name, each in kept.items())
    return f'lock-version = "1.0"\ncreated-by = "noria"\npackages = [{", ".join(packages)}]\n'


def _sources(indexes: Sequence[tuple[str, str]], settings: Mapping[str, str], folder: Path) -> list[str]:
    """Return uv's settings for a file's `indexes` and for pip's. JSON's texts and lists are valid TOML.

    In pip, the best version of all indexes wins, so a stranger can replace a private package by publishing
    its name. If a file names an index that may be private, a name comes only from the first that has it.
    """
    links = [str(folder)]
    for link in settings.get("PIP_FIND_LINKS", "").split():
        # pip skips a missing folder, and uv would fail.
        if "://" in link:
            links.append(link)
        elif (path := Path(link).expanduser()).exists():
            links.append(str(path.absolute()))
    has_no_index = settings.get("PIP_NO_INDEX", "").lower() in ("1", "y", "yes", "t", "true", "on")
    lines = [f"find-links = {_toml(links)}", f"no-index = {_toml(has_no_index)}"]
    is_private = any(has_private(url) for _, url in indexes)
    lines.append(f'index-strategy = "{"first-index" if is_private else "unsafe-best-match"}"')
    extra = [("", url) for url in settings.get("PIP_EXTRA_INDEX_URL", "").split()]
    for option, url in sorted([*indexes, *extra], key=lambda each: not has_private(each[1])):
        lines += [
            "[[index]]",
            f"url = {_toml(url)}",
            *['format = "flat"'] * (option in ("-f", "--find-links")),
        ]
    mains = [
        settings.get("PIP_INDEX_URL"),
        *(url for option, url in indexes if option in ("-i", "--index-url")),
    ]
    return [*lines, "[[index]]", f"url = {_toml(mains[-1])}", "default = true"] if mains[-1] else lines


def _metadata(installed: Mapping[str, CondaDistribution]) -> list[str]:
    """Return uv's settings that state the distributions' dependencies."""
    lines = []
    for name, each in installed.items():
        requires = [str(one) for one in map(parse, each.requires) if one is not None and not one.url]
        extras = sorted({extra for one in requires for extra in re.findall(r'extra == "([\w.-]+)"', one)})
        lines += ["[[dependency-metadata]]", f'name = "{name}"', f'version = "{Version(each.version)}"']
        lines += [f"requires-dist = {_toml(requires)}", f"provides-extra = {_toml(extras)}"]
    return lines


def _toml(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)
