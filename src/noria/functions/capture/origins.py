"""Classify modules by origin, which determines how their objects are sent.

The sandbox imports the runtime's modules by name. Other pure Python code is sent as source. The capture
refuses the rest.
"""

from __future__ import annotations

import importlib
import os
import re
import site
import sys
import sysconfig
import types
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum
from functools import lru_cache
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from noria.functions.capture.values import UnencodableValue  # That module makes it a `noria.Error`.
from noria.primitives.errors import Error
from noria.work.guest.kinds import HEAP_TYPE
from noria.work.runtimes import catalogue
from noria.work.science_guest.libraries import LIBRARIES, package_of

SCIENCE_RUNTIME: Final = catalogue.SCIENCE

MISSING: Final = frozenset(
    {
        # Processes, threads, network, foreign code, terminals.
        "_ctypes", "_multiprocessing", "_posixsubprocess", "_socket", "_ssl", "_tkinter", "asyncio",
        "ctypes", "curses", "ensurepip", "fcntl", "ftplib", "grp", "http.client", "http.server", "imaplib",
        "mailbox", "mmap", "msvcrt", "multiprocessing", "nt", "poplib", "pty", "pwd", "readline",
        "resource", "rlcompleter", "select", "selectors", "smtplib", "socket", "socketserver", "ssl",
        "subprocess", "syslog", "termios", "tkinter", "tty", "turtle", "turtledemo", "urllib.request",
        "venv", "webbrowser", "winreg", "winsound", "wsgiref", "xmlrpc",
        # Compiled libraries that the runtimes were built without.
        "_zstd", "compression.zstd", "concurrent.interpreters",
        # Tools that need source files.
        "antigravity", "bdb", "cProfile", "code", "compileall", "dbm", "doctest", "idlelib", "modulefinder",
        "pdb", "profile", "pstats", "py_compile", "pyclbr", "pydoc", "pydoc_data", "runpy", "site",
        "profiling", "tabnanny", "this", "trace", "zipapp",
        # Removed from newer Python versions.
        "aifc", "asynchat", "asyncore", "audioop", "cgi", "cgitb", "chunk", "crypt", "distutils", "imghdr",
        "imp", "lib2to3", "mailcap", "msilib", "nis", "nntplib", "ossaudiodev", "pipes", "smtpd", "sndhdr",
        "spwd", "sre_compile", "sre_constants", "sre_parse", "sunau", "telnetlib", "uu", "xdrlib",
    }
)  # fmt: skip
"""Modules of the standard library that do not work in the sandbox or that the runtime does not have."""
EMULATED: Final = frozenset({"dbm", "fcntl", "mmap"})
"""Missing modules that work in a call that has a folder."""

TRUSTED: Final = sys.stdlib_module_names | LIBRARIES
"""The packages whose objects give their names through ``__getattr__``, as `typing.List` does."""

SOURCE_BYTES_MAX: Final = 2 << 20
"""The most source of one of the scientific runtime's packages that a walk reads for the plain runtime.

A lower limit would move calls that work to another runtime: mpmath's numbers travel with 1.5 MiB.
"""
SYMPY_CORE: Final = "sympy.core.basic"
"""It leads to more than `SOURCE_BYTES_MAX`, so a walk need not spend seconds to find that out."""

NEEDS_NATIVE: Final = re.compile(r"compiled (code|extension|modules)|^(subprocess|multiprocessing|ctypes)\b")
NATIVE: Final = (
    ". NativeExecutor and Pool(native=True) run compiled packages and programs, but verify nothing"
)
"""Added only to the message, because reasons and remedies are part of units' inputs."""


class CannotTravel(UnencodableValue):
    """A function or one of its dependencies cannot be sent.

    Parameters
    ----------
    what
        The object, such as ``global 'handle'``.
    reason
        Why it cannot be sent.
    remedy
        How the user can avoid the error.
    user
        The code that uses the object, with file and line. Empty if the caller passed the object directly.
    """

    def __init__(self, what: str, reason: str, remedy: str, user: str) -> None:
        super().__init__(reason, remedy)
        self.args = (what, reason, remedy, user)
        self.what = what
        self.user = user
        self.package = ""
        """The installed package whose code needs the object, if any."""
        self.is_users = False
        """Whether the object is the user's own, so that no package is to blame."""
        self.method = ""
        """The user's method through which the code needs the object, if any. See `methods`."""

    def __str__(self) -> str:
        """Name the object, the reason, the remedy and the code that needs the object."""
        place = f" (in {self.path})" if self.path else ""
        needed = f" [needed by {self.user}]" if self.user else ""
        # The reason may come from the pinned encoder, which has only text to say what it refuses.
        if self.package and self.reason.partition(" ")[0].partition(".")[0] in ("ctypes", "_ctypes"):
            return (
                f"the package {self.package} cannot be sent: it loads compiled code with ctypes, and "
                f"{not_included(self.package)}; use one of those, or run this part on your machine{needed}"
                f"{NATIVE}"
            )
        if self.package and self.package not in self.reason:
            needed += f" [in the package {self.package}]"
        hint = NATIVE if NEEDS_NATIVE.search(self.reason) else ""
        # The user cannot change an installed package's code.
        remedy = package_remedy(self.package) if self.package else self.remedy
        return f"{self.what} cannot be sent{place}: {self.reason}; {remedy}{needed}{hint}"


class NeedsScience(Error):
    """Ends a walk for the plain runtime. Unlike `CannotTravel`, it never becomes a placeholder."""


class ImportNotSent(Error, UserWarning):
    """A call needs a module that it imports inside ``try``, and that exists here but cannot be sent."""


class Origin(Enum):
    """Where a module comes from."""

    RUNTIME = "the runtime has it"
    PROJECT = "the user's own plain Python"
    INSTALLED = "plain Python of an installed package"
    NORIA = "a call cannot start other calls, nor use anything else of noria"
    EXTENSION = "a compiled extension module"
    PARTLY_COMPILED = "a package with compiled modules, which the runtime does not have"
    MISSING = "a module of the standard library that does not work in the sandbox"


@dataclass(frozen=True, slots=True)
class GuestModules:
    """The modules that a Python runtime provides.

    Parameters
    ----------
    packages
        Top-level packages in addition to the standard library, such as ``numpy``.
    missing
        Standard library modules that are unavailable, with their submodules.
    installed
        Top-level packages outside ``site-packages`` that are sent by the rules for installed packages.
    runtime
        The runtime's name.
    own
        The user's loaded packages whose files are mounted. They are sent like the user's other modules.
    """

    packages: frozenset[str] = frozenset()
    missing: frozenset[str] = MISSING
    installed: frozenset[str] = frozenset()
    runtime: str = "python"
    own: frozenset[str] = frozenset()

    @property
    def is_science(self) -> bool:
        """Whether the runtime reads arrays, buffers and library objects."""
        return self.runtime == SCIENCE_RUNTIME

    def with_science(self) -> GuestModules:
        """Return these modules together with those of the scientific runtime."""
        return replace(self, packages=self.packages.union(science_packages()), runtime=SCIENCE_RUNTIME)

    def importing_own(self) -> GuestModules:
        """Return these modules with the `own` packages imported from their files, without their state."""
        return replace(self, packages=self.packages | self.own, own=frozenset())

    def with_folder(self) -> GuestModules:
        """Return these modules together with those that `disk_guest` gives a call that has a folder."""
        parts = {"dbm.dumb", "dbm.gnu", "dbm.ndbm", "dbm.sqlite3"}
        return replace(self, missing=self.missing - EMULATED | parts)

    def defines(self, kind: type) -> bool:
        """Whether a class or one of its bases is from a package of the scientific runtime."""
        return self.is_science and not self.packages.isdisjoint(map(package_of, kind.__mro__))

    def lacks(self, name: str) -> bool:
        """Whether a module of the standard library is missing."""
        parts = name.split(".")
        return any(".".join(parts[:size]) in self.missing for size in range(1, len(parts) + 1))


@lru_cache(maxsize=1)
def science_packages() -> Mapping[str, str]:
    """Return the versions of the scientific runtime's packages, by top-level module."""
    return catalogue.pinned(SCIENCE_RUNTIME).packages


def not_included(package: str) -> str:
    """Say that no runtime has a package, and name the main ones that exist."""
    return (
        f"{SCIENCE_RUNTIME} does not include {package}; "
        "it includes NumPy, SciPy, pandas, scikit-learn, statsmodels, Pillow and Matplotlib"
    )


def compiled_remedy(package: str) -> str:
    """Return what to advise if the sandbox's ``packages=`` would refuse a package; otherwise nothing."""
    from noria.functions.capture.packages import needs_native_tier

    remedy = f"{package} has compiled modules, so use NativeExecutor or Pool(native=True)"
    return f'{remedy}, with packages=["{package}"]' if needs_native_tier(package) else ""


def package_remedy(package: str) -> str:
    """Return what to advise if a call fails in an installed package, of which it has got only parts."""
    return compiled_remedy(package) or (
        f'pass packages=["{package}"] to send the whole package, '
        "or else use NativeExecutor or Pool(native=True)"
    )


def compiled_refusal(
    what: str, package: str, origin: Origin, needed_by: str, guest: GuestModules
) -> CannotTravel:
    """Return the error for an object of a compiled package that the runtime lacks."""
    # Placeholders carry the reason, so it is part of the `python` runtime's inputs and cannot change.
    reason = f"{package} is {origin.value}" + (f": {not_included(package)}" if guest.is_science else "")
    return CannotTravel(what, reason, "use plain Python instead", needed_by)


def refuse_homeless_function(value: object, needed_by: str, guest: GuestModules) -> None:
    """Refuse a package's compiled function that does not name its module, as those of OpenCV do not."""
    if type(value) is not types.BuiltinFunctionType or value.__module__ or value.__self__ is not None:
        return
    for name, module in sorted(sys.modules.copy().items()):
        is_holder = type(module) is ModuleType and vars(module).get(value.__name__) is value
        if is_holder and origin_of(name, guest) not in (Origin.PROJECT, Origin.RUNTIME):
            package = name.partition(".")[0]
            raise compiled_refusal(f"{name}.{value.__name__}", package, Origin.EXTENSION, needed_by, guest)


def blame(package: str, action: Callable[[], object]) -> None:
    """Run an action for an installed package's code, and name the package in a refusal."""
    try:
        action()
    except CannotTravel as error:
        if not error.is_users:
            error.package = error.package or package
        raise


def origin_of(name: str, guest: GuestModules) -> Origin:
    """Return the origin of an imported module, given its full name."""
    root = name.partition(".")[0]
    if root in guest.packages:
        return Origin.RUNTIME
    if root == "noria":
        return Origin.NORIA
    file = _file_of(sys.modules.get(name))
    if root in sys.stdlib_module_names and (file is None or _within(file, _standard_folders())):
        return Origin.MISSING if guest.lacks(name) else Origin.RUNTIME
    if file is not None and file.endswith(tuple(EXTENSION_SUFFIXES)):
        return Origin.EXTENSION
    if file is not None and (root in guest.installed or _within(file, _installed_folders())):
        return Origin.PARTLY_COMPILED if _has_compiled_parts(root, len(sys.modules)) else Origin.INSTALLED
    if file is None and name != "__main__" and getattr(sys.modules.get(name), "__spec__", None) is not None:
        spec = sys.modules[name].__spec__
        if spec is not None and spec.origin in ("built-in", "frozen"):
            return Origin.EXTENSION
    return Origin.PROJECT


def is_project_module(name: str) -> bool:
    """Return whether a module's origin is the project. It is quick, as each map asks about every module."""
    if name.partition(".")[0] == "noria":
        return False
    file = _file_of(sys.modules.get(name))
    if file is not None and _within(file, _installed_folders()):
        return False
    return origin_of(name, GuestModules()) is Origin.PROJECT


def target_packages() -> frozenset[str]:
    """Return the loaded top-level packages that ``pip install --target`` put on the import path."""
    found = set()
    for entry in sys.path:
        folder = str(Path(entry).resolve()) + os.sep
        if not _within(folder, _installed_folders()):
            for name in _recorded_packages(folder) & sys.modules.keys():
                if (_file_of(sys.modules[name]) or "").startswith(folder + name):
                    found.add(name)
    return frozenset(found)


def is_own_package(name: str, entry: str, file: Path) -> bool:
    """Whether no installer has placed a top-level package, given one of its files and that file's `entry`."""
    folder = str(file.parents[entry.count("/")].resolve()) + os.sep
    return not _within(folder, _installed_folders()) and name not in _recorded_packages(folder)


@lru_cache(maxsize=64)
def _recorded_packages(folder: str) -> frozenset[str]:
    """Return the top-level names that the installation records in a folder list."""
    names = set()
    with suppress(OSError):
        for record in Path(folder).glob("*.dist-info/RECORD"):
            names.update(re.findall(r"^(\w+)(?:/|\.py,)", record.read_text("utf-8", "replace"), re.MULTILINE))
    return frozenset(names)


def is_sent_as_source(name: str, guest: GuestModules) -> bool:
    """Whether a module is sent as source: it is pure Python and the runtime lacks it."""
    return origin_of(name, guest) in (Origin.PROJECT, Origin.INSTALLED)


def is_compiled(value: object) -> bool:
    """Whether a function, or an object's class, is implemented in native code."""
    if isinstance(value, types.BuiltinFunctionType):
        return True
    return not type(value).__flags__ & HEAP_TYPE or "__module__" not in vars(type(value))


def is_unnamed_tuple(kind: type) -> bool:
    """Whether a class is a named tuple that its module does not export, like the rows of `itertuples`."""
    module = sys.modules.get(kind.__module__)
    return (
        kind.__bases__ == (tuple,)
        and "_field_defaults" in vars(kind)
        and getattr(module, "__dict__", {}).get(kind.__qualname__) is not kind
    )


def check_origin(what: str, name: str, guest: GuestModules, needed_by: str) -> None:
    """Check that objects of the module `name` can be imported in the sandbox or sent as source.

    Raises
    ------
    CannotTravel
        If neither is possible. `what` and `needed_by` describe the object in the message.
    """
    origin = origin_of(name, guest)
    root = name.partition(".")[0]
    if origin in (Origin.EXTENSION, Origin.PARTLY_COMPILED):
        raise compiled_refusal(what, root, origin, needed_by, guest)
    if origin is Origin.NORIA:
        raise CannotTravel(what, origin.value, "do that outside, and pass the data", needed_by)
    if origin is Origin.MISSING:
        raise CannotTravel(what, f"{name} is {origin.value}", "do that part outside the unit", needed_by)


def check_source_size(name: str, sent: Iterable[str], guest: GuestModules) -> None:
    """Raise `NeedsScience` if a module and those already `sent` are too much of that runtime's package."""
    root = name.partition(".")[0]
    if root in science_packages() and origin_of(name, guest) is Origin.INSTALLED:
        files = (_file_of(sys.modules.get(one)) for one in (name, *sent) if one.partition(".")[0] == root)
        if name == SYMPY_CORE or sum(map(_size_of, files)) > SOURCE_BYTES_MAX:
            raise NeedsScience(name)


@lru_cache(maxsize=1024)
def _size_of(file: str | None) -> int:
    return Path(file).stat().st_size if file and Path(file).is_file() else 0


def attribute_of(value: object, name: str, default: object = None) -> Any:
    """Return an attribute. A configuration's ``__getattr__`` may raise anything, or create what it lacks."""
    kind: Any = type(value)
    is_trusted = str(kind.__module__).partition(".")[0] in TRUSTED
    try:
        return getattr(value, name) if is_trusted else kind.__getattribute__(value, name)
    except Exception:
        return default


def find_import(value: object, name: str, guest: GuestModules) -> tuple[str, str] | None:
    """Return the module and dotted attribute under which the runtime has `value`, or None.

    `name` is the object's name in the user's code, which is tried as an attribute name.
    """
    if found := find_in_packages(value, guest):
        return found
    module = attribute_of(value, "__module__")
    qualified = attribute_of(value, "__qualname__")
    short = attribute_of(value, "__name__")
    path = qualified or short or name
    if isinstance(module, str) and isinstance(path, str):
        for candidate in dict.fromkeys((module.lstrip("_"), module)):
            if runtime_has(candidate, path, value, guest):
                return candidate, path
    home = sys.modules.get(type(value).__module__)
    if qualified is None and home is not None and home is not sys.modules["builtins"]:
        # A singleton in its class's module, such as `dataclasses.MISSING`, must keep its identity.
        constant = next((one for one, held in vars(home).copy().items() if held is value), None)
        if constant is not None and runtime_has(home.__name__, constant, value, guest):
            return home.__name__, constant
    if isinstance(value, type) and module == "builtins":
        # Types that `builtins` does not export, such as the type of functions.
        known = next((one for one, held in vars(types).items() if held is value), None)
        return ("types", known) if known else None
    wanted = dict.fromkeys(
        one for one in (name, path, short) if isinstance(one, str) and one and "." not in one
    )
    for candidate in _standard_modules(len(sys.modules)) if wanted else ():
        for attribute in wanted:
            if vars(sys.modules.get(candidate, types)).get(attribute) is value and runtime_has(
                candidate, attribute, value, guest
            ):
                return candidate, attribute
    return None


def find_in_packages(value: object, guest: GuestModules) -> tuple[str, str] | None:
    """Locate a scientific package's function or class by its shortest name, which versions agree on."""
    if not guest.is_science:
        return None
    path = attribute_of(value, "__qualname__") or attribute_of(value, "__name__")
    parts = str(attribute_of(value, "__module__")).split(".")
    modules = [".".join(parts[:size]) for size in range(1, len(parts) + 1) if parts[0] in guest.packages]
    if type(value).__name__ == "ufunc":
        modules += ["numpy", "scipy.special", "scipy.special._ufuncs"]
    for module in modules:
        if isinstance(path, str) and getattr(sys.modules.get(module), "__dict__", {}).get(path) is value:
            return module, path
    return None


def runtime_has(module: str, path: str, value: object, guest: GuestModules) -> bool:
    """Whether the runtime has `value` as attribute `path` of `module`."""
    root = module.partition(".")[0]
    if root not in sys.stdlib_module_names and root not in guest.packages:
        return False
    try:
        found: object = sys.modules.get(module) or importlib.import_module(module)
        for part in path.split("."):
            found = getattr(found, part)
    except Exception:
        return False
    return found is value and origin_of(module, guest) is Origin.RUNTIME


@lru_cache(maxsize=1)
def _standard_modules(_: int) -> list[str]:
    """List the loaded modules of the standard library, public and short names first."""
    # The job's thread imports modules while the first calls are captured.
    loaded = [
        one
        for one in sys.modules.copy()
        if one.partition(".")[0] in sys.stdlib_module_names and one != "__main__"
    ]
    return sorted(loaded, key=lambda one: (one.startswith("_"), len(one), one))


@lru_cache(maxsize=1024)
def _has_compiled_parts(root: str, _: int) -> bool:
    """Whether a package has loaded extension modules of its own."""
    files = (
        getattr(module, "__file__", None)
        for name, module in sys.modules.copy().items()
        if name.startswith(f"{root}.")
    )
    return any(isinstance(file, str) and file.endswith(tuple(EXTENSION_SUFFIXES)) for file in files)


def _file_of(module: ModuleType | None) -> str | None:
    file = getattr(module, "__file__", None)
    return _resolved(file) if isinstance(file, str) else None


# A script with a few large libraries loads over 4,000 modules. A smaller cache would miss on each of them.
@lru_cache(maxsize=1 << 15)
def _resolved(file: str) -> str:
    # The first call looks at hundreds of modules in a few folders, for which `pathlib` is too slow.
    folder, name = os.path.split(file)
    if not file.startswith(os.sep) or name in ("", ".", "..") or os.path.islink(file):  # noqa: PTH114
        return os.path.realpath(file)
    return os.path.join(_resolved(folder), name)  # noqa: PTH118


@lru_cache(maxsize=1)
def _installed_folders() -> tuple[str, ...]:
    paths = sysconfig.get_paths()
    folders = [paths["purelib"], paths["platlib"], *getattr(site, "getsitepackages", list)()]
    if site.ENABLE_USER_SITE:
        folders.append(site.getusersitepackages())
    return tuple(str(Path(folder).resolve()) + os.sep for folder in folders)


@lru_cache(maxsize=1)
def _standard_folders() -> tuple[str, ...]:
    paths = sysconfig.get_paths()
    return tuple(str(Path(paths[key]).resolve()) + os.sep for key in ("stdlib", "platstdlib"))


@lru_cache(maxsize=4096)
def _within(file: str, folders: tuple[str, ...]) -> bool:
    if f"{os.sep}site-packages{os.sep}" in file or f"{os.sep}dist-packages{os.sep}" in file:
        return folders == _installed_folders()
    return file.startswith(folders)
