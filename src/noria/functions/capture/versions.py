"""Compare the user's libraries with those of the scientific runtime. Every way into the sandbox asks here.

A package that travels with a call or a hosted application is the user's own copy, and needs no comparison.
A library that this machine lacks has no local result from which the sandbox's could differ.
"""

from __future__ import annotations

import ast
import io
import re
import sys
import zipfile
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from functools import cache, lru_cache
from typing import Final

from noria.functions.capture.origins import science_packages
from noria.primitives.differences import NOTHING_ALLOWED, Allowed
from noria.primitives.errors import Error
from noria.primitives.syntax import parse_quietly
from noria.primitives.voice import warn

SANDBOX_PYTHON: Final = (3, 15)
ALIKE: Final = {
    "numpy": ((2, 4), (2, 6)),
    "pandas": ((3, 0), (3, 1)),
    "scipy": ((1, 17), (1, 18)),
    "dateutil": ((2, 9), (4, 0)),
}
"""The first and last minor releases whose ordinary results are the sandbox's, apart from `CHANGED`.

Any other minor release counts as different, because these libraries change defaults in minor releases.
"""
CHANGED: Final[dict[tuple[str, tuple[int, ...]], tuple[str, ...]]] = {
    ("numpy", (2, 4)): ("binom", "eig", "multinomial"),
    ("pandas", (3, 1)): ("infer_freq", "kurt", "skew", "skipna", "to_period"),
    ("scipy", (1, 17)): ("crosstab", "multinomial", "rankdata"),
    ("python-dateutil", (4, 0)): ("gettz",),
}
"""The functions that give other results in those releases. `library_guest` corrects or observes them.

No such list is complete, so a job's closing lines name these releases in any case.
"""
UNPICKLERS: Final = frozenset({"pickle", "joblib", "cloudpickle", "read_pickle", "allow_pickle"})
"""With one of these, a file can bring the objects of any library."""
STEADY: Final = frozenset(
    {"cloudpickle", "joblib", "narwhals", "six", "threadpoolctl", "tqdm", "typing_extensions", "wrapt"}
    | {"regex", "tzdata"}
)
"""Only their first number counts. They compute no results, or that number is a year with many releases."""
USES: Final = {
    "bs4": ("html5lib", "lxml", "soupsieve"),
    "contourpy": ("numpy",),
    "formulaic": ("pandas", "scipy"),
    "jinja2": ("markupsafe",),
    "matplotlib": ("dateutil", "PIL"),
    "mpl_toolkits": ("matplotlib",),
    "networkx": ("scipy",),
    "pandas": ("dateutil", "numpy"),
    "patsy": ("pandas",),
    "reportlab": ("PIL",),
    "scipy": ("numpy",),
    "seaborn": ("matplotlib", "pandas", "scipy"),
    "sklearn": ("pandas", "scipy"),
    "statsmodels": ("formulaic", "patsy"),
    "sympy": ("mpmath",),
}
"""The libraries that compute a part of another's results. Metadata would omit the optional ones."""
CONTOURS: Final = re.compile(r"contour|kde")
"""Matplotlib imports contourpy only to draw contours, as seaborn's density plots do."""
PLOTTING: Final = frozenset({"contourpy", "matplotlib", "mpl_toolkits", "seaborn"})
DRAWING: Final = re.compile(r"plot|draw|savefig|figure")
"""The words of code that lets a package draw."""
PRELOADED: Final = frozenset(
    {"PIL", "charset_normalizer", "cloudpickle", "cycler", "dateutil", "jinja2", "joblib", "kiwisolver"}
    | {"markupsafe", "matplotlib", "narwhals", "numpy", "packaging", "pandas", "pyparsing", "scipy", "six"}
    | {"sklearn", "threadpoolctl", "tlz", "toolz", "yaml"}
)
"""The sandbox has imported these before a call begins, so a copy that is sent does not replace them."""
DISTRIBUTIONS: Final = {
    "PIL": "pillow",
    "attr": "attrs",
    "bs4": "beautifulsoup4",
    "dateutil": "python-dateutil",
    "mpl_toolkits": "matplotlib",
    "sklearn": "scikit-learn",
    "tlz": "toolz",
    "yaml": "pyyaml",
}
"""The names for pip that differ from the names for ``import``."""
PYTHON_MIN: Final[dict[str, tuple[int, ...]]] = {
    "contourpy": (3, 12),
    "networkx": (3, 12),
    "numpy": (3, 12),
    "scipy": (3, 12),
    "soupsieve": (3, 11, 5),
}
"""The libraries of which an older Python cannot install the sandbox's version."""
NATIVE_CALLS: Final = "use NativeExecutor (native=True for joblib and Pool), which runs your versions"
NATIVE_SCRIPTS: Final = "call the function through noria.NativeExecutor, which runs your versions"
IMPORT_LINE: Final = re.compile(rb"^[ \t]*(?:from (\w+)|import ([\w., ]+))", re.MULTILINE)


class LibraryVersionDiffers(Error, UserWarning):
    """The sandbox has another version of a library than this machine, so a call's result may differ."""


@dataclass(frozen=True, slots=True, order=True)
class VersionPair:
    """A library's unequal versions here and in the sandbox. `requirement` makes pip install an alike one."""

    name: str
    local: str
    sandbox: str
    is_alike: bool
    requirement: str

    @property
    def is_same_release(self) -> bool:
        """Whether they differ only after the minor number."""
        return _numbers(self.local)[:2] == _numbers(self.sandbox)[:2]


def compare_versions(
    modules: Iterable[str], sent: Collection[str] = (), names: Collection[str] = ()
) -> frozenset[VersionPair]:
    """Return the unequal versions among these top-level modules and those that they use, unless `sent`.

    `names` are the words of the code.
    """
    modules = set(modules)
    if any(one in names for one in ("load", "read_pickle")) and UNPICKLERS & {*modules, *names}:
        modules |= {"numpy", "pandas", "scipy", "sklearn"} & sys.modules.keys()
    used = list(science_packages().keys() & modules)
    for module in used:
        used.extend(one for one in USES.get(module, ()) if one not in used)
    if "matplotlib" in used and ("contourpy" in sys.modules or any(map(CONTOURS.search, names))):
        used.append("contourpy")
    pairs = (version_pair(module) for module in used if module in PRELOADED or module not in sent)
    return frozenset(filter(None, pairs))


def without_idle_plotting(imports: frozenset[str], names: Collection[str]) -> frozenset[str]:
    """Return the imports of the sent packages that may affect a result. `names` are the words of the code.

    Many packages can plot, and import Matplotlib only when they are asked to.
    """
    if imports.isdisjoint(PLOTTING) or any(map(DRAWING.search, names)):
        return imports
    return imports - {module for module in PLOTTING if module not in sys.modules}


def compare_sources(texts: Iterable[str], sent: Collection[str] = ()) -> frozenset[VersionPair]:
    """Return `compare_versions` for the texts of a script's modules."""
    texts = list(texts)
    modules = {name for text in texts for name in imports_in(parse_quietly(text))}
    return compare_versions(modules, sent, words_in(" ".join(texts)))


def compare_unobserved(text: str) -> frozenset[VersionPair]:
    """Return `compare_sources` for a record, which carries no observers, so a changed function must warn."""
    words = " ".join(words_in(text)).encode()
    return frozenset(
        replace(pair, is_alike=False, requirement=f"{pair.name}=={pair.sandbox}")
        if changes_in([pair], words)
        else pair
        for pair in compare_sources([text])
    )


@lru_cache(maxsize=16)
def words_in(code: str) -> frozenset[str]:
    """Return the names, keywords and words of strings in source. Each call of a function asks again."""
    return frozenset(re.findall(r"\w+", re.sub(r"(?<!\S)#.*", "", code)))


def changes_in(pairs: Iterable[VersionPair], code: bytes) -> set[str]:
    """Return the library and the word for each changed function that this code may call."""
    known = ((pair.name, CHANGED.get((pair.name, _numbers(pair.local)[:2]), ())) for pair in pairs)
    found = ((name, word) for name, words in known for word in words if word.encode() in code)
    return {f"{name} {word}" for name, word in found if re.search(b"(?<![a-z])" + word.encode(), code)}


def version_pair(module: str) -> VersionPair | None:
    """Return a library's two versions, or None if they are equal or this machine lacks it."""
    # The loaded module knows best, because metadata may be left over from another installation.
    loaded = getattr(sys.modules.get(module), "__dict__", {}).get("__version__")
    # Older releases of regex give a number there that is not their release's.
    is_known = isinstance(loaded, str) and module != "regex"
    return _pair(module, loaded if is_known else None, module in sys.modules)


@cache
def _pair(module: str, loaded: str | None, is_imported: bool) -> VersionPair | None:
    name = DISTRIBUTIONS.get(module, module)
    local = loaded or _installed(name) or ("of an unknown version" if is_imported else None)
    sandbox = science_packages()[module]
    if local is None or local == sandbox:
        return None
    parts = 1 if module in STEADY else 2
    release = _numbers(sandbox)[:parts]
    first, last = ALIKE.get(module, (release, release))
    requirement = f"{name}=={sandbox}"
    if module in ALIKE and module in PYTHON_MIN:
        # Python 3.11 cannot install the sandbox's own NumPy and SciPy.
        requirement = f'"{name}>={first[0]}.{first[1]},<{last[0]}.{last[1] + 1}"'
    return VersionPair(name, local, sandbox, first <= _numbers(local)[:parts] <= last, requirement)


def _installed(name: str) -> str | None:
    from importlib import metadata

    try:
        return metadata.version(name)
    except metadata.PackageNotFoundError:
        return None


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)))


def imports_in(tree: ast.AST) -> set[str]:
    """Return the top-level modules that source may import: anywhere, and also by a name in a string."""
    found: list[str] = []
    for node in ast.walk(tree):
        match node:
            case ast.Import(names):
                found += [alias.name for alias in names]
            case ast.ImportFrom(str(module), _, 0):
                found.append(module)
            case ast.Call(ast.Name(name) | ast.Attribute(_, name), [ast.Constant(str(module)), *_]):
                if name in ("import_module", "__import__"):
                    found.append(module)
    return {name.partition(".")[0] for name in found}


def bundled_modules(bundle: bytes) -> tuple[frozenset[str], frozenset[str]]:
    """Return the top-level modules in a bundle of packages, and the runtime's libraries that they import."""
    with zipfile.ZipFile(io.BytesIO(bundle)) as archive:
        files = [name for name in archive.namelist() if name.endswith(".py")]
        # Parsing a package as large as Dask would take seconds.
        lines = {b"".join(found) for name in files for found in IMPORT_LINE.findall(archive.read(name))}
    words = re.findall(r"(?<![\w.])\w+", b" ".join(lines).decode())
    modules = frozenset(name.partition("/")[0].removesuffix(".py") for name in files)
    return modules, frozenset(science_packages().keys() & words)


def version_warnings(pairs: Iterable[VersionPair], alternative: str = "") -> list[str]:
    """Return one line that names the versions which are not alike and the remedies, or no line."""
    differing = sorted(pair for pair in pairs if not pair.is_alike)
    if not differing:
        return []
    return [f"{_both(differing)}, so results may differ from yours: {_remedies(differing, alternative)}"]


def version_notes(pairs: Iterable[VersionPair], error: BaseException, alternative: str) -> list[str]:
    """Return the notes for a call's error. Even versions that are alike may lack a name or a parameter."""
    if differing := sorted(pair for pair in pairs if not pair.is_alike):
        return [f"{_both(differing)}. If that is the cause, {_remedies(differing, alternative)}"]
    is_lacking = type(error) in (AttributeError, ImportError, ModuleNotFoundError)
    is_refused = type(error) is TypeError and "keyword argument" in str(error)
    if (unequal := sorted(pairs)) and (is_lacking or is_refused):
        return [f"{_both(unequal)}. If that is the cause, {alternative}"]
    return []


def python_notes(module: str, name: str) -> list[str]:
    """Return a note for a name that a call has missed, if this other Python's standard library has it."""
    if sys.version_info[:2] == SANDBOX_PYTHON or module.partition(".")[0] not in sys.stdlib_module_names:
        return []
    if name not in getattr(sys.modules.get(module), "__dict__", ()):
        return []
    return [
        f"your Python 3.{sys.version_info.minor} has {module}.{name}, but the sandbox's "
        f"Python 3.{SANDBOX_PYTHON[1]} does not: replace it, or use the native tier"
    ]


def _both(pairs: list[VersionPair]) -> str:
    local = ", ".join(f"{pair.name} {pair.local}" for pair in pairs)
    sandbox = ", ".join(f"{pair.name} {pair.sandbox}" for pair in pairs)
    return f"you have {local}, but the sandbox has {sandbox}"


def _remedies(pairs: list[VersionPair], alternative: str) -> str:
    remedy = f"test your code after `pip install {' '.join(pair.requirement for pair in pairs)}`"
    needed = max(PYTHON_MIN.get(pair.name, (3, 0)) if "==" in pair.requirement else (3, 0) for pair in pairs)
    if sys.version_info < needed:
        remedy += f" under Python {'.'.join(map(str, needed))} or later"
    return f"{remedy}, or {alternative}" if alternative else remedy


class VersionReport:
    """Warns once of each version that differs in a job, and keeps them all for its closing lines."""

    def __init__(self, alternative: str = "", allowed: Allowed = NOTHING_ALLOWED) -> None:
        self.pairs: set[VersionPair] = set()
        self._is_allowed = LibraryVersionDiffers.__name__ in allowed
        self._alternative = alternative

    def add(self, pairs: frozenset[VersionPair]) -> None:
        """Warn of the new ones. If a filter makes that an error, it refuses each later call too."""
        for text in version_warnings(pairs - self.pairs, self._alternative):
            if not self._is_allowed:
                warn(text, LibraryVersionDiffers)
        self.pairs |= pairs

    def lines(self) -> list[str]:
        """Return the closing line that repeats the warnings, or else names the releases that are near."""
        pairs = self.pairs.copy()
        near = sorted(pair for pair in pairs if pair.name in ALIKE and not pair.is_same_release)
        remark = [f"{_both(near)}, whose results rarely differ"] if near else []
        return version_warnings(pairs, self._alternative) or remark
