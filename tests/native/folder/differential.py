"""Runs each of the `cases` directly and through a native executor, from the same files at the same path.

A case is right if the output and the resulting names, contents, modes and times are equal. Otherwise Noria
must raise an error or say something.
"""

import hashlib
import io
import os
import shutil
import sqlite3
import subprocess
import tempfile
import warnings
from contextlib import closing, redirect_stderr
from functools import cache, partial
from itertools import pairwise
from pathlib import Path

from tests.native.folder.cases import CASES, FILES, ORDERED, PROGRAMS

LARGE = Path("large/big.bin")
LARGE_BYTES = 65 << 20
"""A jail gets no copy of so large a file."""
NAMING = "realpath", "resolve", "write_abspath"
ALWAYS_LOUD = {
    "gzip -k large": "exit code",
    "hidden file": "leading dot",
    "ln -s folder": "'out/latest'",
    "ln -s nothing": "'out/dangling'",
}
RECENT = 1_750_000_000
"""Only the times before this one are the same in every run."""
LOUD_BY_DEFAULT = {
    **ALWAYS_LOUD,
    **dict.fromkeys(["gzip", "mv", "rm", "remove_tree", "sed -i", "chmod +x"], "mirror=True"),
    **dict.fromkeys(NAMING, "calls work in /job"),
    "find ../store": "'../store/*'",
}
"""The cases that may differ, and words of what Noria then says."""


def restore_project():
    """Give the current folder its first state. The large file stays, so that it is hashed only once."""
    for name in "data", "work", "out", "../store":
        shutil.rmtree(name, ignore_errors=True)
    for name in "out", "large", "data/empty":
        Path(name).mkdir(parents=True, exist_ok=True)
    for name, text in FILES.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    for age, name in enumerate([*FILES, "data/sub", "data/empty"]):
        os.utime(name, (1_700_000_000 + 60 * age,) * 2)
    Path("work/tool.sh").chmod(0o755)
    Path("data/key").chmod(0o600)
    with closing(sqlite3.connect("work/rows.db")) as rows:
        rows.executescript("pragma synchronous = off; create table t(n); insert into t values (1)")
    if not LARGE.exists():
        LARGE.write_bytes(b"binary\n")
        os.truncate(LARGE, LARGE_BYTES)


def tree(name):
    def describe(path):
        if path.is_symlink() or path.is_dir():
            return "link" if path.is_symlink() else "folder"
        status = path.stat()
        digest = hashlib.sha256(path.read_bytes()).hexdigest()
        return digest, os.access(path, os.X_OK), status.st_mode & 0o044, min(status.st_mtime, RECENT)

    order = [Path(a).stat().st_mtime < Path(b).stat().st_mtime for a, b in pairwise(ORDERED.get(name, ()))]
    return order, {str(path): describe(path) for path in Path().rglob("*") if path != LARGE}


@cache
def at_home(name, _project):
    """Return a case's output and files without Noria. Only a few cases depend on the project's name."""
    restore_project()
    case = CASES[name]
    if callable(case):
        return case(), tree(name)
    environment = {"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8"}
    return subprocess.check_output(["sh", "-c", case], env=environment, umask=0o022), tree(name)


def through(executor, name, is_resumed):
    """Return whether a case is right, and what Noria has said of it."""
    case = CASES[name]
    wanted = at_home(name, Path.cwd() if name in NAMING else None)
    restore_project()
    # With resume, the files that a call edits must be its arguments.
    paths = sorted(Path("work").iterdir()) if is_resumed else []
    with warnings.catch_warnings(record=True) as caught, redirect_stderr(io.StringIO()) as printed:
        warnings.simplefilter("always")
        if callable(case):
            future = executor.submit(lambda *_: case(), *paths)
        else:
            future = executor.submit_command(["sh", "-c", case, *paths])
        error = future.exception()
    said = [*printed.getvalue().splitlines(), *(str(one.message) for one in caught)]
    said = [line for line in said if "the calls get" not in line]
    if error is not None:
        return False, "\n".join([*said, repr(error)])
    return (future.result(), tree(name)) == wanted, "\n".join(said)


def outcomes(make, is_resumed):
    """Return `through` for each case that this machine can run. `make` creates an executor.

    The cases share one, except those that get other files, or whose message it has used up.
    """

    def executor(more):
        restore_project()
        files = ["data", *more] + ([] if is_resumed else ["work"])
        resume = tempfile.mkdtemp(dir="..") if is_resumed else None
        return make(files=files, writes=["work", "out"], resume=resume, progress=False)

    names = [name for name in CASES if all(map(shutil.which, PROGRAMS.get(name, ())))]
    with executor(["large"]) as shared:
        found = {name: through(shared, name, is_resumed) for name in names if "../" not in name}
    for name in names:
        if name not in found or found[name] == (False, ""):
            with executor([top for top in ("large", "../store") if top in str(CASES[name])]) as own:
                found[name] = through(own, name, is_resumed)
    return found


def assert_like_home(make, *, is_resumed=False, **options):
    """Assert that only the loud cases differ, each with its words, and that the others cause no message."""
    loud = ALWAYS_LOUD if options.get("mirror") else LOUD_BY_DEFAULT
    found = outcomes(partial(make, **options), is_resumed)
    unexplained = {
        name: said
        for name, (is_right, said) in found.items()
        if (said if is_right else name not in loud or loud[name] not in said)
    }
    assert not unexplained, unexplained
