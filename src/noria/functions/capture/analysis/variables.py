"""Name the environment variables that the user's code has set, and that a call's libraries would miss.

No watcher sees a compiled library read a variable. Libraries also set variables of their own, which they set
again in a call. So a variable counts only if a statement of the user's may have set it. Its value may be a
secret: it is neither sent nor shown.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Collection, Iterator
from typing import Final

from noria.functions.capture.analysis.changes import LibraryChange, written_changes
from noria.functions.capture.analysis.libraries import VARIABLE_WRITERS
from noria.functions.capture.analysis.progress import ScriptPosition
from noria.primitives.system.environment import inherited_environment

WRITING_MODULES: Final = frozenset(name.partition(".")[0] for name in VARIABLE_WRITERS)
WORKERS_OWN: Final = re.compile(
    r"_|HOME|USER|PATH|PYTHONPATH|TMPDIR|LANG|\w+_THREADS|LOKY_MAX_CPU_COUNT|PYTHON_CPU_COUNT"
)
"""A worker has its own values, which fit its folders and cores."""
WITHOUT_EFFECT: Final = re.compile(
    r"NORIA_\w+|CUDA_VISIBLE_DEVICES|CUDA_DEVICE_ORDER|MPLBACKEND|TF_CPP_MIN_LOG_LEVEL|TOKENIZERS_PARALLELISM"
    r"|KMP_DUPLICATE_LIB_OK|PYTHON(HASHSEED|WARNINGS|UNBUFFERED|DONTWRITEBYTECODE)"
)
"""They choose this machine's devices, threads or messages, or Python has read them before the script."""
SET_BY_OTHERS: Final = re.compile(
    r"KMP_\w+|PYTEST_\w+|PYDEVD_\w+|JPY_\w+|LC_CTYPE|TERM|CLICOLOR(_FORCE)?|FORCE_COLOR|(GIT_)?PAGER"
)
"""scikit-learn, pytest, Python and Jupyter's kernel set these."""
STANDARD_READERS: Final = {
    re.compile("COLUMNS|LINES"): {"shutil", "argparse"},
    re.compile("TZ"): {"time", "datetime"},
    re.compile(r"LC_\w+|LANGUAGE"): {"locale", "gettext"},
    re.compile(r"(?i:\w+_proxy)|SSL_CERT_\w+"): {"urllib", "http", "ssl"},
}
"""The variables that the standard library reads, with the modules that do."""
FOREIGN_CODE: Final = frozenset({"subprocess", "ctypes", "multiprocessing"})
"""Through these standard modules, a call runs code that may read any variable."""


def variable_warnings(
    used: Collection[str],
    given: Collection[str],
    is_made: Callable[[LibraryChange], bool],
    position: ScriptPosition,
) -> Iterator[str]:
    """Yield a warning for each statement that has set variables which a call lacks.

    Parameters
    ----------
    used
        The top-level names of the call's libraries.
    given
        The names in ``env=``.
    is_made
        Tells whether a statement runs in the call too.
    """
    if not _may_read_variables(used):
        return
    writers = [one for one in written_changes(WRITING_MODULES) if one.name in VARIABLE_WRITERS]
    found = [(one, _set_by(one, used, position)) for one in writers]
    if not any(names for _, names in found):
        return
    made = [one for one in writers if is_made(one)]
    known = {*given, *(name for one in made for name in one.statement.keys or ())}
    for change, names in found:
        lacking = [name for name in names if name not in known]
        if lacking and change not in made:
            known.update(lacking)
            yield (
                f"{change.place} sets {', '.join(lacking)} only in the environment of this process. If a "
                f'library of the call reads that, pass env={{"{lacking[0]}": ...}} to the executor'
            )


def _set_by(change: LibraryChange, used: Collection[str], position: ScriptPosition) -> list[str]:
    """Return the variables that a statement has probably set, and that one of these libraries may read."""
    keys = change.statement.keys
    if keys is None:
        changed = filter(_is_changed, sorted(os.environ)) if change.has_run(position) else ()
        return [name for name in changed if _may_matter(name, used) and not SET_BY_OTHERS.fullmatch(name)]
    # `os.putenv` leaves no trace in `os.environ`. A statement may also repeat the value that the shell gave.
    wanted = (name for name in keys if _may_matter(name, used))
    present = [name for name in wanted if name in os.environ or change.name == "os.putenv"]
    return [name for name in present if _is_changed(name) or change.has_run(position)]


def _may_matter(name: str, used: Collection[str]) -> bool:
    if not name.isprintable() or WORKERS_OWN.fullmatch(name) or WITHOUT_EFFECT.fullmatch(name):
        return False
    if _runs_foreign_code(used):
        return True
    return any(
        names.fullmatch(name) and not readers.isdisjoint(used) for names, readers in STANDARD_READERS.items()
    )


def _may_read_variables(used: Collection[str]) -> bool:
    return _runs_foreign_code(used) or any(not one.isdisjoint(used) for one in STANDARD_READERS.values())


def _runs_foreign_code(used: Collection[str]) -> bool:
    installed = set(used) - sys.stdlib_module_names - {"noria", "cloudpickle"}
    return bool(installed) or not FOREIGN_CODE.isdisjoint(used)


def _is_changed(name: str) -> bool:
    # If the inherited variables are unknown, every variable seems new.
    return os.environ.get(name) != inherited_environment().get(name)
