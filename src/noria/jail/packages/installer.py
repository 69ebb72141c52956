"""Follow the requirements of a call, and install the wheels that the cache lacks."""

from __future__ import annotations

import os
import re
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import CancelledError
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from importlib.metadata import Distribution, distributions
from pathlib import Path
from typing import BinaryIO, Final, Protocol

from packaging.requirements import Requirement

from noria._core import MachineFailure
from noria.jail.interpreter import Interpreter, describe
from noria.jail.packages.cache import PACKAGES_MAX, WheelCache
from noria.jail.packages.index import PackageIndex
from noria.jail.packages.tools import NoWheel, WheelAbsent, run_tool
from noria.jail.protocol.calls import PLATFORMS, SENT
from noria.native.bootstrap.builds import other_builds
from noria.work.distributions import applies, declared_by, normalised, parse, required
from noria.work.errors import NodeFault

SECONDS_MAX: Final = 3600
"""For all packages of one call."""
UNPACKER: Final = Path(__file__).with_name("unpack.py")
VERSIONS: Final = re.compile(r"[\w.,*+!<>=~]*", re.ASCII)
"""What may follow a name without making a path or a URL of it."""
NEVER_IMPORTED: Final = {"snakemake": ("connection-pool",)}
"""Requirements that have no wheel, and that their package does not use."""


class WheelSupplier(Protocol):
    """A source of wheels that takes the place of an index, as a miner does for its agents."""

    def fetch(
        self, stop: threading.Event, python: Interpreter, line: str, folder: Path, check: Callable[[], None]
    ) -> Path:
        """Put a wheel into `folder` for the call that `stop` ends, or raise `NoWheel`. Call `check` often."""


class Packages:
    """A miner's cache of installed wheels, from which it builds each call's packages. Thread-safe.

    One process owns its `folder`.

    Its wheels take at most `bytes_max`, and leave `reserve_bytes` of the disk free; by default 2 GiB.
    """

    def __init__(
        self,
        folder: Path,
        bytes_max: int,
        supplier: WheelSupplier | None = None,
        reserve_bytes: int | None = None,
    ) -> None:
        self.folder = folder.absolute()
        self._supplier = supplier
        self.cache = WheelCache(self.folder, bytes_max, reserve_bytes)

    @contextmanager
    def use(
        self,
        python: Path,
        requirements: Sequence[str],
        stop: threading.Event,
        on_note: Callable[[str], None],
        builds: Mapping[str, str] | None = None,
    ) -> Iterator[Path]:
        """Give a folder for ``sys.path`` that has these packages, and keep it during the block.

        A dependency that the list lacks is added: the index's PyTorch needs more than a client's CPU build.
        If a cached wheel is not among the client's `builds`, the index is asked again.

        Raises
        ------
        MachineFailure
            If pip fails, or needs too much time or space, or if the index lacks one of the `builds`.
        CancelledError
            After `stop` is set.
        """
        with ExitStack() as held:
            try:
                interpreter = describe(python)
                source = self._supplier or PackageIndex(interpreter)
                call = _CallInstaller(
                    self.cache, source, interpreter, held, stop, checker(stop), on_note, builds or {}
                )
                call.gather(requirements)
                tree = self.cache.tree(call.wheels, sorted(call.sites), python, held)
            except (OSError, ValueError) as error:
                failure = NodeFault if isinstance(error, OSError) else MachineFailure
                raise failure(f"the packages cannot be installed: {error}") from error
            on_note("")
            yield tree

    def download(self, line: str, platform: Sequence[str], stop: threading.Event) -> BinaryIO:
        """Open the wheel of a requirement for another machine, which pip's options `platform` describe.

        It is neither built nor unpacked. Raises the errors of `use`, and `OSError`.
        """
        _root(line)
        check = checker(stop)
        index = PackageIndex(describe(Path(sys.executable)))
        with ExitStack() as held:
            folder = self.cache.wheel(["download", line, *platform, *index.identity], held)
            with self.cache.claim(folder, check) as (staging, claimed):
                if claimed:
                    [file] = index.download([line], staging, self.cache.watch(staging, line, check), platform)
                    self.cache.add(file.parent, folder, line, check)
            os.utime(folder)
            [wheel] = folder.iterdir()
            return wheel.open("rb")


@dataclass
class _CallInstaller:
    """Installs and holds the packages of one call.

    Attributes
    ----------
    wheels, sites
        The wheels so far, and the interpreter's own folders that have what pip cannot install.
    folders, lines
        The folder of each name that the call is known to need, and the requirement for each folder.
    declared
        The dependencies of each name that has been provided.
    """

    cache: WheelCache
    source: PackageIndex | WheelSupplier
    python: Interpreter
    held: ExitStack
    stop: threading.Event
    check: Callable[[], None]
    on_note: Callable[[str], None]
    builds: Mapping[str, str]
    wheels: list[Path] = field(default_factory=list)
    sites: set[str] = field(default_factory=set)
    folders: dict[str, Path] = field(default_factory=dict)
    lines: dict[Path, str] = field(default_factory=dict)
    declared: dict[str, list[Requirement]] = field(default_factory=dict)
    has_batch_failed: bool = False

    def gather(self, lines: Sequence[str]) -> None:
        """Provide the requirements and their dependencies. The first version of a name wins."""
        self.declared = {line.removesuffix(SENT): [] for line in lines if line.endswith(SENT)}
        roots = [_root(line) for line in lines if not line.endswith(SENT)]
        self.declared |= {name: [] for root in roots for name in NEVER_IMPORTED.get(root.name, ())}
        for root in roots:
            self._expect(root)
        required(roots, self._visit, [self.python.platform])

    def _expect(self, requirement: Requirement) -> None:
        """Note a requirement that the walk will reach, so that the next download includes it."""
        name = normalised(requirement.name)
        if name in self.folders or name in self.declared:
            return
        if len(self.folders) >= PACKAGES_MAX:
            raise MachineFailure(f"this machine installs at most {PACKAGES_MAX:,} packages for a call")
        line = f"{name}{requirement.specifier}"
        identity = self.source.identity if isinstance(self.source, PackageIndex) else []
        # Interpreters of one version share their wheels, as a function's and a command's often do.
        wheel = self.cache.wheel([self.python.abi, line, *identity], self.held)
        self.folders[name] = wheel
        self.lines[wheel] = line

    def _visit(self, requirement: Requirement) -> list[Requirement]:
        self.check()
        name = normalised(requirement.name)
        if name not in self.declared:
            found = [each for one in self._provide(requirement) for each in declared_by(one)]
            self.declared[name] = list(filter(_is_from_index, found))
        extras = set(map(normalised, requirement.extras))
        needed = [each for each in self.declared[name] if applies(each, extras, [self.python.platform])]
        for each in needed:
            self._expect(each)
        return needed

    def _provide(self, requirement: Requirement) -> list[Distribution]:
        name = normalised(requirement.name)
        wheel = self.folders[name]
        try:
            if not wheel.exists():
                self._install(wheel)
            elif wanted := other_builds(wheel, self.builds):
                with suppress(MachineFailure):
                    wheel = self._install_build(wheel, wanted.values())
        except NoWheel:
            if site := self.python.site_with(requirement):
                self.sites.add(site)
            elif not _is_for_another_processor(name, self.declared.values(), self.python):
                raise
            return []
        # The client's package may be private, and this one a stranger's, whose code must not get the call.
        if other_builds(wheel, self.builds):
            raise MachineFailure(
                f"this machine's index has other files than yours for {self.lines[wheel]}: if it is plain "
                f'Python, send yours with packages=["{name}{SENT}"]. Otherwise install the index\'s build, '
                "or put yours there under a new version"
            )
        os.utime(wheel)
        self.wheels.append(wheel)
        return list(distributions(path=[str(wheel)]))

    def _install(self, wheel: Path) -> None:
        """Install a wheel, and with it all that are expected and that no other call is installing."""
        self._note(wheel)
        others = []
        if isinstance(self.source, PackageIndex) and not self.has_batch_failed:
            others = [folder for name, folder in self.folders.items() if name not in self.declared]
        claimed: list[Path] = []
        try:
            with self.cache.claim(wheel, self.check, others) as (staging, claimed):
                files = self._fetch([self.lines[each] for each in claimed], staging) if claimed else []
                for each, file in zip(claimed, files, strict=True):
                    self._note(each)
                    line = self.lines[each]
                    self.cache.add(self._unpack(file, line, staging), each, line, self.check)
        except MachineFailure:
            if len(claimed) <= 1:
                raise
            # One at a time, an error names its own wheel, and the call may be able to do without that.
            self.has_batch_failed = True
            self._install(wheel)

    def _install_build(self, cached: Path, contents: Iterable[str]) -> Path:
        """Return the client's build of a wheel. The cached one stays, because other members may have it."""
        line = self.lines[cached]
        rebuilt = self.cache.wheel([cached.name, *contents], self.held)
        if rebuilt.exists():
            return rebuilt
        self.on_note(f"looking for another build of {line}")
        # All builds of a wheel take turns and share a refusal, because a client can invent many.
        any_build = self.cache.wheel([cached.name], self.held)
        with self.cache.claim(any_build, self.check) as (staging, _):
            if rebuilt.exists():
                return rebuilt
            try:
                [file] = self._fetch([line], staging)
                made = self._unpack(file, line, staging)
            except MachineFailure as error:
                # The next calls need not wait for the same failure.
                raise WheelAbsent(str(error)) from error
            if other_builds(made, self.builds):
                raise WheelAbsent("the index has another build")
            self.cache.add(made, rebuilt, line, self.check)
        return rebuilt

    def _fetch(self, lines: Sequence[str], staging: Path) -> list[Path]:
        check = self.cache.watch(staging, lines[0], self.check)
        if len(lines) > 1:
            self.on_note(f"downloading {len(lines)} packages")
        if isinstance(self.source, PackageIndex):
            return self.source.download(lines, staging, check)
        return [self.source.fetch(self.stop, self.python, line, staging, check) for line in lines]

    def _unpack(self, file: Path, line: str, staging: Path) -> Path:
        target = staging / "target"
        command = [str(self.python.program), "-I", "-S", "-Wignore", str(UNPACKER), str(file), str(target)]
        run_tool(command, {}, line, staging, self.cache.watch(staging, line, self.check))
        file.unlink()
        return target

    def _note(self, wheel: Path) -> None:
        self.on_note(f"installing {self.lines[wheel]} (package {list(self.lines).index(wheel) + 1})")


def checker(stop: threading.Event) -> Callable[[], None]:
    """Return a function that raises after `stop` is set, or `SECONDS_MAX` from now."""
    deadline = time.monotonic() + SECONDS_MAX

    def check() -> None:
        if stop.is_set():
            raise CancelledError
        if time.monotonic() > deadline:
            raise MachineFailure(f"installing the packages took more than {SECONDS_MAX // 60} minutes")

    return check


def _root(line: str) -> Requirement:
    if (requirement := parse(line)) is None or not _is_from_index(requirement):
        raise MachineFailure(f"this machine does not install {line!r:.100}")
    return requirement


def _is_from_index(requirement: Requirement) -> bool:
    return not requirement.url and bool(VERSIONS.fullmatch(str(requirement.specifier)))


def _is_for_another_processor(name: str, declared: Iterable[list[Requirement]], python: Interpreter) -> bool:
    """Whether the wheels so far need a package on other miners, but not here. A client pins for all."""
    named = [each for lines in declared for each in lines if normalised(each.name) == name]
    others = [{**python.platform, **platform} for platform in PLATFORMS]
    is_needed_here = any(applies(each, (), [python.platform]) for each in named)
    return not is_needed_here and any(applies(each, (), others) for each in named)
