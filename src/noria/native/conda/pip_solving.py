"""Choose the wheels of a ``pip:`` section with uv, which unlike pip can solve for another Python and system.

Conda runs ``pip install --upgrade`` in the new environment. So a package that the section names gets its
newest fitting version, and any other that conda has installed stays unless a requirement excludes it.
To the same end, uv gets each of conda's distributions as a preferred version with conda's own dependencies,
and as an empty wheel in case the index has none. Those that it chooses stay out of the lock.
"""

from __future__ import annotations

import json
import re
import sys
import tomllib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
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
from noria.native.conda.channel_names import without_secrets
from noria.native.conda.recipes import RecipeError
from noria.native.conda.solver_process import PROBLEM_CHARACTERS_MAX, SolverClock
from noria.primitives.voice import tell
from noria.work.distributions import normalised, parse

GLIBC_MINOR: Final = 28
_OLD_TAGS: Final = {17: "manylinux2014", 12: "manylinux2010", 5: "manylinux1"}
_PYTHON: Final = re.compile(r"python-(3\.\d+\.\d+)[^-]*-[^-]+")
_VARIABLES: Final = {
    "PIP_CERT": "SSL_CERT_FILE",
    "PIP_CLIENT_CERT": "SSL_CLIENT_CERT",
    "PIP_PROXY": "ALL_PROXY",
    "PIP_TRUSTED_HOST": "UV_INSECURE_HOST",
    "PIP_INDEX_URL": "UV_DEFAULT_INDEX",
    "PIP_EXTRA_INDEX_URL": "UV_INDEX",
}
"""uv's names for pip's settings. Its own are ignored, since miners and all other wheels follow pip's."""


class NoWheels(RecipeError):
    """The index's wheels do not meet the requirements. uv takes one that refuses a token for empty."""


class CondaDistribution(msgspec.Struct, frozen=True):
    """A Python distribution in a conda package, as its own metadata describe it."""

    name: str
    version: str
    requires: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class WheelSolver:
    """Gives the lines of a lock for one version of Python and one processor, or raises `RecipeError`."""

    python: str
    processor: str
    clock: SolverClock

    @classmethod
    def for_lock(cls, lock: Sequence[str], clock: SolverClock) -> WheelSolver:
        """Return the solver for the Python among a lock's conda packages."""
        processors = {subdir: processor for processor, subdir in SUBDIRS.items()}
        for archive in map(CondaArchive.of, lock):
            if (found := _PYTHON.fullmatch(archive.file)) and archive.subdir in processors:
                return cls(found[1], processors[archive.subdir], clock)
        raise RecipeError("has packages for pip, but no Python 3: add python to conda's packages")

    def beside(self, provided: Sequence[CondaDistribution], requirements: Sequence[str]) -> list[str]:
        """Return the wheels that the requirements need beside, or in place of, what conda has `provided`."""
        installed = {normalised(each.name): each for each in provided if _is_usable(each)}
        lines = []
        for package in self._compile(requirements, installed):
            own = installed.get(package["name"])
            if own is not None and Version(own.version) == Version(package["version"]):
                continue
            if own is not None:
                tell(
                    f"{self.clock.subject}: pip replaces conda's {own.name} {own.version} with "
                    f"{package['version']}. To keep it, put {own.name}=={own.version} in the pip: section"
                )
            lines.append(self._line(package))
        return lines

    def exactly(self, pins: Sequence[str]) -> list[str]:
        """Return a wheel for each pin that has one. A workflow's jobs get the others as files."""
        try:
            return list(map(self._line, self._compile(pins, {}, "--no-deps")))
        except NoWheels:
            if len(pins) > 1:
                return [*self.exactly(pins[: len(pins) // 2]), *self.exactly(pins[len(pins) // 2 :])]
        return []

    def _compile(
        self, requirements: Sequence[str], installed: Mapping[str, CondaDistribution], *options: str
    ) -> list[dict[str, Any]]:
        """Return the packages of uv's solution, as ``pylock.toml`` describes them."""
        settings = pip_settings(Path(sys.executable))
        variables = {name: value for name, value in settings.items() if not name.startswith("UV_")}
        for name in _VARIABLES.keys() & settings.keys():
            variables[_VARIABLES[name]] = " ".join(settings[name].split())
        with TemporaryDirectory(prefix="noria-pip-") as scratch:
            folder = Path(scratch)
            solution = folder / "pylock.toml"
            named = {normalised(Requirement(line).name) for line in requirements}
            solution.write_text(_preferences({n: each for n, each in installed.items() if n not in named}))
            (folder / "uv.toml").write_text(_configuration(installed, settings, folder), "utf-8")
            for name, each in installed.items():
                _write_empty_wheel(name, Version(each.version), folder)
            command = [_uv(), "pip", "compile", "-", "--quiet", "--color=never", "--system-certs", *options]
            command += ["--no-cache", f"--config-file={folder / 'uv.toml'}", f"--output-file={solution}"]
            command += [f"--python={sys.executable}", f"--python-version={self.python}"]
            command += [f"--python-platform={self.processor}-manylinux_2_{GLIBC_MINOR}"]
            # As in pip, the best version of all indexes wins.
            command += ["--only-binary=:all:", "--generate-hashes", "--index-strategy=unsafe-best-match"]
            done = self.clock.run(command, "\n".join(requirements).encode(), variables)
            if done.returncode:
                raise self._failure(done.stderr.decode(errors="replace"))
            return list(tomllib.loads(solution.read_text("utf-8")).get("packages", []))

    def _failure(self, log: str) -> RecipeError:
        # Some indexes have their token in the path.
        servers = re.sub(r"(https?://[^/\s]+/)\S+", r"\1...", without_secrets(log))
        words = " ".join(servers.split())[:PROBLEM_CHARACTERS_MAX]
        if "No solution found" not in words:
            return RecipeError(
                f"cannot get its packages for pip: check the network and pip's settings.\n{words}"
            )
        return NoWheels(
            f"has packages for pip that no wheels for Python {self.python} and glibc 2.{GLIBC_MINOR} "
            "satisfy: check the names, the versions and any token of the index, and list a package without "
            f"a wheel among conda's packages, since miners build none.\n{words}"
        )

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
                f"needs {package['name']} {package.get('version')} for pip, but the index gives no portable "
                "wheel of it with a SHA-256 hash: list it among conda's packages"
            )
        return max(candidates)[2]

    def _tags(self) -> list[Tag]:
        """Return the tags of the wheels that every miner can use, the best first."""
        version = Version(self.python).release[:2]
        systems: list[str] = []
        for minor in range(GLIBC_MINOR, 4, -1):
            systems += filter(None, [f"manylinux_2_{minor}", _OLD_TAGS.get(minor)])
        platforms = [f"{system}_{self.processor}" for system in (*systems, "linux")]
        interpreter = f"cp{version[0]}{version[1]}"
        abi = f"{interpreter}m" if version < (3, 8) else interpreter
        return [*cpython_tags(version, [abi], platforms), *compatible_tags(version, interpreter, platforms)]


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


def _configuration(
    installed: Mapping[str, CondaDistribution], settings: Mapping[str, str], folder: Path
) -> str:
    """Return uv's settings. JSON's texts and lists are valid TOML."""
    links = [str(folder)]
    for link in settings.get("PIP_FIND_LINKS", "").split():
        # pip skips a missing folder, and uv would fail.
        if "://" in link:
            links.append(link)
        elif (path := Path(link).expanduser()).exists():
            links.append(str(path.absolute()))
    has_no_index = settings.get("PIP_NO_INDEX", "").lower() in ("1", "y", "yes", "t", "true", "on")
    lines = [f"find-links = {_toml(links)}", f"no-index = {_toml(has_no_index)}"]
    for name, each in installed.items():
        requires = [str(one) for one in map(parse, each.requires) if one is not None and not one.url]
        extras = sorted({extra for one in requires for extra in re.findall(r'extra == "([\w.-]+)"', one)})
        lines += ["[[dependency-metadata]]", f'name = "{name}"', f'version = "{Version(each.version)}"']
        lines += [f"requires-dist = {_toml(requires)}", f"provides-extra = {_toml(extras)}"]
    return "\n".join(lines)


def _toml(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)
