"""An executor's options `runtime` and `packages`: what its calls may import, and where they run."""

from __future__ import annotations

import copy
import sys
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any, Final

from noria.functions.capture.large.file_writer import VALUES_BYTES_MAX
from noria.functions.capture.origins import CannotTravel
from noria.functions.capture.recipes import guest_function
from noria.functions.capture.state.survey import CaptureOptions
from noria.functions.capture.versions import NATIVE_CALLS, VersionReport, bundled_modules
from noria.functions.captured import SCIENCE, STANDARD, CapturedFunction, capture
from noria.functions.preludes.call_setup import NO_SETUP, CallSetup
from noria.work.carried import package_guest
from noria.work.runtimes import Runtime, pinned

MOUNT: Final = guest_function(package_guest.mount)


class RuntimeChoice:
    """An executor's Python runtime and packages, with which it captures its functions.

    `has_folder` says that all its calls have a folder.

    Attributes
    ----------
    name
        The runtime of all calls; None while each call may choose.
    given
        The option ``runtime``, unless it is a name.
    options
        What the capture needs of the executor's other options.
    packages, bundle
        The names and the archive of the packages that are sent with each function; empty if there are none.
    own
        The user's own packages among them.
    versions
        The libraries of the calls so far that have another version in the sandbox.

    Raises
    ------
    UnknownRuntime, TypeError
        If an option is invalid.
    CannotTravel
        If a package cannot be sent.
    """

    def __init__(
        self,
        runtime: Runtime | str | None,
        packages: Iterable[str],
        has_folder: bool = False,
        setup: CallSetup = NO_SETUP,
        *,
        is_seeded: bool = False,
        values_bytes_max: int = VALUES_BYTES_MAX,
    ) -> None:
        self.name: str | None = None
        self.given = runtime if isinstance(runtime, Runtime) else None
        self.bundle = b""
        self.versions = VersionReport(NATIVE_CALLS, setup.allowed)
        self.options = CaptureOptions(setup=setup, is_seeded=is_seeded, values_bytes_max=values_bytes_max)
        self.own: frozenset[str] = frozenset()
        self._guest = STANDARD.with_folder() if has_folder else STANDARD
        if runtime is not None:
            self.fix(runtime.name if isinstance(runtime, Runtime) else pinned(str(runtime)).name)
        names = list(packages)
        if isinstance(packages, str) or not all(isinstance(name, str) for name in names):
            raise TypeError(f'packages must be a list of names, such as ["dask"], not {packages!r:.80}')
        self.packages = tuple(names)
        if names:
            from noria.functions.capture.packages import bundle

            packed = bundle(names, self._guest)
            self.bundle = packed.data
            self._guest = packed.guest
            self.own = packed.own
            bundled, imports = bundled_modules(packed.data)
            self.options = replace(self.options, bundled=bundled, bundle_imports=imports)
            if packed.guest.is_science:
                self.name = self.select(f"package {', '.join(names)}", SCIENCE.runtime)

    def fix(self, name: str) -> None:
        """Use this runtime for all further calls."""
        if name == SCIENCE.runtime:
            self._guest = self._guest.with_science()
        self.name = name

    def select(self, what: str, needed: str) -> str:
        """Return the runtime for something that needs `needed`; raise `CannotTravel` if ours offers less."""
        if needed == SCIENCE.runtime and self.name not in (None, needed):
            raise CannotTravel(
                what,
                f"it needs the runtime {needed}, but this executor already uses {self.name}",
                f'pass runtime="{needed}" when you create the executor',
                "",
            )
        return self.name or needed

    def with_setup(self, setup: CallSetup) -> RuntimeChoice:
        """Return the same choice with another environment and initializer."""
        other = copy.copy(self)
        other.options = replace(self.options, setup=setup)
        return other

    def capture(self, function: Callable[..., Any], *, is_pool: bool = False) -> CapturedFunction:
        """Capture a function together with the packages and the setup, or raise `CannotTravel`."""
        guest = self._guest
        # A package that is not loaded has no state, so the call can import it.
        if loaded := self.own and frozenset(name for name in self.own if name in sys.modules):
            guest = replace(guest, packages=guest.packages - loaded, own=loaded)
        first = (MOUNT, (self.bundle,)) if self.bundle else None
        options = replace(self.options, is_pool=True) if is_pool else self.options
        return capture(function, guest, first=first, options=options)
