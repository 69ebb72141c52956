"""Give a call the environment of its lock, which a machine installs only once."""

from __future__ import annotations

import os
import re
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from functools import cache, lru_cache, partial
from pathlib import Path
from typing import Final

import msgspec
import structlog

from noria._core import MachineFailure
from noria.jail.conda.archives import ChannelServers, cached_archive, not_allowed
from noria.jail.conda.channels import INSTALL_EXTRA, has_rattler, own_subdir, public_url
from noria.jail.conda.locks import NOARCH, CondaArchive, channels_of, meets_need
from noria.jail.conda.sent import SentPackages
from noria.jail.conda.setup_jail import Activation, SetUpJail, cannot_install
from noria.jail.conda.supplier import ArchiveSupplier
from noria.jail.conda.virtual import check_needs
from noria.jail.gpus.devices import Gpu
from noria.jail.machine_settings import Installer, MachineSettings
from noria.jail.mounts.view import JailConda
from noria.jail.packages.cache import WheelCache
from noria.jail.packages.installer import checker
from noria.jail.packages.tools import POLL_SECONDS
from noria.jail.protocol.calls import Call
from noria.jail.run import Run
from noria.jail.watch import reserve_without_chain
from noria.primitives.disk.file_lock import try_lock
from noria.work.errors import NodeFault
from noria.work.folders import CACHE_VARIABLE, cache_folder

FORMAT: Final = "conda environment 2"
"""Begins the key of an environment. A release that makes them differently changes it."""
RETRY_SECONDS: Final = 60
"""Calls share a failure for this long, or for `RETRY_FACTOR` times as long as it has taken."""
RETRY_FACTOR: Final = 4
RETRY_SECONDS_MAX: Final = 600
"""The cause may pass, as a lost network does, and every member waits for the next attempt."""
LOCKS_MAX: Final = 64
"""The failures of so many locks are remembered."""
NAME: Final = "the conda environment"
JAILS_OWN: Final = re.compile(r"HOME|PATH|NORIA_.*")
"""No activation sets these for a call."""
FUNCTIONS_OWN: Final = re.compile(r"LD_.*|_?(CONDA_)?PYTHON.*")
"""Nor these for a function, whose interpreter would load the environment's libraries or modules."""

_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class _LockProgress:
    """What the calls of one lock share: the installation's present step, and its last failure."""

    step: str = ""
    failure: tuple[type[MachineFailure], str] | None = None
    retry_at: float = 0.0

    def check(self) -> None:
        """Raise the last failure, if it is recent."""
        if self.failure is not None and (seconds := self.retry_at - time.monotonic()) > 0:
            kind, message = self.failure
            raise kind(f"{message}\nThe machine tries again in {seconds + 1:.0f} s.")

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """Remember a failure of the block."""
        self.check()
        began = time.monotonic()
        try:
            yield
        except MachineFailure as error:
            if (now := time.monotonic()) >= self.retry_at:
                self.failure = NodeFault if isinstance(error, NodeFault) else MachineFailure, str(error)
                pause = max(RETRY_SECONDS, RETRY_FACTOR * (now - began))
                self.retry_at = now + min(pause, RETRY_SECONDS_MAX)
            raise


class CondaEnvironments:
    """A machine's conda environments, in the cache of its `packages`, or else in the user's. Thread-safe.

    A machine that trusts its calls takes every channel. So does one with a `supplier`, which decides itself.
    """

    def __init__(
        self,
        settings: MachineSettings,
        jail: SetUpJail,
        packages: Installer | None,
        supplier: ArchiveSupplier | None,
    ) -> None:
        self._channels = settings.conda_channels
        self._takes_all = settings.trusts_calls or supplier is not None
        self._is_owners = settings.trusts_calls
        self._jail = jail
        self._packages = packages
        self._supplier = supplier
        self._lock = threading.Lock()
        self._turn_ended = threading.Condition(self._lock)
        self._installing: set[str] = set()
        """The requesters that have their turn."""
        self._progress: Callable[[Path], _LockProgress] = lru_cache(LOCKS_MAX)(lambda _: _LockProgress())
        self._activations: Callable[..., list[Activation]] = lru_cache(LOCKS_MAX)(lambda *_: [])
        """For an environment and a file's variables, their activation, once it is known."""

    def meets(self, need: str) -> bool:
        """Return whether this machine installs the locks of an untrusted `conda_need`."""
        channels = re.split("[:,@]", need) if self._takes_all else self._channels
        return meets_need(need, channels, own_subdir()) and has_rattler()

    def use(
        self, call: Call, requester: str, run: Run, held: ExitStack, gpus: Sequence[Gpu] = ()
    ) -> JailConda:
        """Return a call's environment, which stays until `held` closes. `run` shows the progress.

        Raises
        ------
        MachineFailure
            If the machine refuses the lock, its installation fails or has just failed, or its packages need
            another machine or other `gpus`.
        CancelledError
            After the run is stopped.
        """
        lock = sorted(set(call.conda))
        self._check([each for each in map(CondaArchive.of, lock) if not each.is_wheel])
        try:
            cache = own_cache() if self._packages is None else self._packages.cache
            folder = cache.wheel([FORMAT, *lock], held)
            if not folder.exists():
                with nullcontext() if self._is_owners else self._turn(requester, folder, run):
                    self._install(lock, cache, folder, run)
            os.utime(folder)
            activation = msgspec.json.decode((folder / "activation.json").read_bytes(), type=Activation)
            check_needs(activation.needs, gpus)
            needs_cuda = any(one.name == "__cuda" and not one.is_constraint for one in activation.needs)
            if given := {name: value for name, value in call.env if name in call.conda_variables}:
                activation = self._activated(folder / "prefix", activation, given, run)
        except OSError as error:
            # The error's own text names a path on this machine, which is not for the requester.
            raise NodeFault(f"the machine cannot store {NAME}: {error.strerror}") from error
        run.note = ""
        variables = _variables_for(call, activation.variables)
        programs = activation.programs.union(dict(SentPackages.of(call).programs))
        return JailConda(folder / "prefix", activation.search, programs, variables, needs_cuda)

    def _activated(self, prefix: Path, plain: Activation, given: dict[str, str], run: Run) -> Activation:
        """Return the activation that begins with a file's variables, which no disk may get."""
        if not os.path.lexists(prefix / "etc" / "conda" / "activate.d"):
            return msgspec.structs.replace(plain, variables=plain.variables | given)
        if not (known := self._activations(prefix, *given.items())):
            known[:] = [self._jail.activate(prefix, given, checker(run.stopping))]
        return known[0]

    def _check(self, archives: Sequence[CondaArchive]) -> None:
        # Wheels alone would get a set-up jail from an owner who has allowed no channel.
        if not archives:
            raise cannot_install("its lock has only wheels: make the lock again")
        for archive in archives:
            if not self._takes_all and archive.channel not in self._channels:
                raise MachineFailure(not_allowed(archive.channel))
            if archive.subdir not in (NOARCH, own_subdir()):
                raise MachineFailure(
                    f"the conda lock is for {archive.subdir}, and this machine is {own_subdir()}: "
                    "use a lock for that processor, or another machine"
                )
        [(name, count)] = Counter(archive.file.rsplit("-", 2)[0] for archive in archives).most_common(1)
        if count > 1:
            raise cannot_install(f"its lock has {count} builds of {name}: make the lock again")
        if not has_rattler():
            raise MachineFailure(f"this machine cannot install conda packages: {INSTALL_EXTRA} there")

    @contextmanager
    def _turn(self, requester: str, folder: Path, run: Run) -> Iterator[None]:
        """Let a requester have one installation at a time, and log its free time for the machine's owner.

        Each takes memory that no call has reserved, and one of the cache's few places for installations.
        """
        check = checker(run.stopping)
        began = time.monotonic()
        with self._turn_ended:
            while requester in self._installing and not folder.exists():
                check()
                run.note = self._progress(folder).step or "waiting for another of your conda environments"
                self._turn_ended.wait(POLL_SECONDS)
            is_needed = not folder.exists()
            if is_needed:
                self._installing.add(requester)
        try:
            yield
        finally:
            if is_needed:
                with self._turn_ended:
                    self._installing.remove(requester)
                    self._turn_ended.notify_all()
                seconds = round(time.monotonic() - began)
                _log.info("native_conda_set_up", requester=requester, seconds=seconds, ok=folder.exists())

    def _install(self, lock: Sequence[str], cache: WheelCache, folder: Path, run: Run) -> None:
        if folder.exists():
            return
        with self._lock:
            progress = self._progress(folder)
        check_limits = checker(run.stopping)

        def check() -> None:
            check_limits()
            progress.check()
            run.note = progress.step

        on_step = partial(setattr, progress, "step")
        supplier = self._supplier or ChannelServers(
            {n: self._channels.get(n) or public_url(n) for n in channels_of(lock)}
        )
        with ExitStack() as held:
            # The archives come first, because a claim that waits for another could wait for ever.
            archives = []
            with progress.attempt():
                for number, line in enumerate(lock, start=1):
                    step = f"downloading conda package {number} of {len(lock)}"
                    fetching = partial(_check_during, step, on_step, check)
                    archives.append(cached_archive(cache, supplier, line, run.stopping, fetching, held))
            with cache.claim(folder, check) as (staging, claimed):
                if claimed:
                    with progress.attempt():
                        made = staging / "environment"
                        # Until it is sealed, the prefix may have setuid programs, which no user must reach.
                        made.mkdir(0o700)
                        on_size = partial(cache.make_room, staging, line=NAME)
                        places = made / "prefix", staging / "scratch"
                        activation = self._jail.build(archives, *places, check, on_size, on_step)
                        (made / "activation.json").write_bytes(msgspec.json.encode(activation))
                        on_step("storing the conda environment")
                        cache.add(made, folder, NAME, check)


def _check_during(step: str, on_step: Callable[[str], None], check: Callable[[], None]) -> None:
    on_step(step)
    check()


def _variables_for(call: Call, variables: Mapping[str, str]) -> dict[str, str]:
    kept = [JAILS_OWN, FUNCTIONS_OWN] if call.python else [JAILS_OWN]
    own = dict(call.env).keys() - call.conda_variables
    return {
        name: value
        for name, value in variables.items()
        if name not in own and not any(one.fullmatch(name) for one in kept)
    }


# The cache in which local executors keep conda environments from one program to the next.


FOLDERS_MAX: Final = 16
"""A cache has one owner, so programs that run at the same time take one each."""
BYTES_MAX: Final = 32 << 30
_lock: Final = threading.Lock()


def own_cache() -> WheelCache:
    """Return the first cache that no other process has. This one keeps it until it ends."""
    with _lock:
        return _claimed(cache_folder() / "conda", os.getpid())


@cache
def _claimed(root: Path, _process: int) -> WheelCache:
    """Claim a cache below `root`. A forked process gets its own."""
    try:
        root.mkdir(0o700, parents=True, exist_ok=True)
        for number in range(FOLDERS_MAX):
            with ExitStack() as stack:
                claim = os.open(root / f"{number}.lock", os.O_WRONLY | os.O_CREAT, 0o600)
                stack.callback(os.close, claim)
                if try_lock(claim):
                    claimed = WheelCache(root / str(number), BYTES_MAX, reserve_without_chain(root))
                    stack.pop_all()
                    return claimed
    except OSError as error:
        problem = f"conda environments cannot be kept in {root} ({error.strerror})"
        raise MachineFailure(f"{problem}: name another folder in {CACHE_VARIABLE}") from error
    raise MachineFailure(f"{FOLDERS_MAX} other programs use the conda environments in {root}: end one")
