"""Make ``CACHE/copy`` equal to the clone in the current folder, and discard the builds that are out of date.

Cargo, make, mypy and Python's bytecode all depend on paths and modification times, which differ in every
clone. The copy has a fixed path, and a file in it gets a new time exactly if its content changes.
"""

import argparse
import hashlib
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterable
from pathlib import Path

BUILDS = {
    Path(name)
    for name in (".hypothesis", ".mypy_cache", ".venv", "build", "target", "src/noria/_core.abi3.so")
}
"""These and the bytecode stay in the copy. Everything else that the clone lacks is deleted."""
BYTES_MAX = 10 << 30
"""Cargo never deletes old builds, so a larger copy starts afresh."""


def main() -> None:
    """Update the copy. The next run completes an interrupted update."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cache", type=Path)
    cache = parser.parse_args().cache
    copy = cache / "copy"

    remove(cache / "discarded")
    if is_too_large(copy) or is_ahead_of_clock(copy):
        print(f"{copy} is too large, or newer than the clock: building afresh")
        remove(copy.rename(cache / "discarded"))
    copy.mkdir(parents=True, exist_ok=True)

    files = source_files()
    delete_others(copy, files)
    changed = [file for file in files if content(file) != content(copy / file)]
    for file in changed:
        remove(copy / file)
        (copy / file).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, copy / file, follow_symlinks=False)
    # Some tests read released sources from the history.
    (copy / ".git").write_text(f"gitdir: {output('git', 'rev-parse', '--absolute-git-dir')}")
    print(f"{copy}: {len(changed)} of {len(files)} files have changed")
    discard_outdated(cache, copy)


def discard_outdated(cache: Path, copy: Path) -> None:
    """Delete the builds with a changed input that their own tools would not notice."""
    stamps = copy / "build/stamps"
    compilers = [version("rustc"), version("cc"), os.environ.get("RUSTFLAGS"), os.environ.get("CFLAGS")]
    discard_if_changed(cache / "compilers.key", compilers, [stamps / "extension", copy / "target"])

    if (cache / "interrupted").exists():
        remove(cache / "packages.key")
    # pip keeps a package that a lock file no longer lists.
    packages = [sys.version, sys.base_prefix, version("node"), contents("Makefile", "requirements/*.lock")]
    discard_if_changed(cache / "packages.key", packages, [stamps, copy / ".venv", copy / "build/cpython"])

    # The sandbox's own key for compiled code has only version numbers, which a change may fail to raise.
    sandbox = contents("Cargo.lock", "crates/sandbox/src")
    caches = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    compiled = Path(os.environ.get("NORIA_CACHE") or caches / "noria", "compiled")
    discard_if_changed(cache / "sandbox.key", sandbox, compiled.glob("*.code"))


def discard_if_changed(key_file: Path, inputs: object, outputs: Iterable[Path]) -> None:
    """Delete the outputs, unless `key_file` has the hash of these inputs."""
    key = hashlib.sha256(repr(inputs).encode()).hexdigest()
    if key_file.exists() and key_file.read_text() == key:
        return
    print(f"The key of the {key_file.stem} is new: discarding the builds that depend on it")
    remove(key_file)
    for path in outputs:
        remove(path)
    key_file.write_text(key)


def delete_others(copy: Path, files: list[Path]) -> None:
    """Delete what is neither a source nor a build. Even an empty folder could be imported."""
    folders = {parent for file in files for parent in file.parents}
    kept = {*files, *folders, *BUILDS}
    for folder in sorted(folders):
        path = copy / folder
        if path.is_symlink() or not path.is_dir():
            remove(path)
            continue
        for entry in path.iterdir():
            if folder / entry.name not in kept and entry.name != "__pycache__":
                remove(entry)


def is_too_large(copy: Path) -> bool:
    """Return whether the copy and its builds exceed `BYTES_MAX`."""
    return copy.exists() and int(output("du", "--summarize", "--bytes", str(copy)).split()[0]) > BYTES_MAX


def is_ahead_of_clock(copy: Path) -> bool:
    """Return whether a build would look newer than a source that changes now."""
    records = [*copy.glob("build/stamps/*"), *copy.glob("target/release/.fingerprint/*/*")]
    return any(record.stat().st_mtime > time.time() for record in records)


def source_files(*patterns: str) -> list[Path]:
    """Return the clone's files that git does not ignore, whether or not they are committed."""
    names = output("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *patterns)
    return sorted({path for path in map(Path, names.split("\0")) if path.is_symlink() or path.is_file()})


def contents(*patterns: str) -> list[object]:
    """Return the name and content of each source that matches one of git's patterns."""
    return [(str(file), content(file)) for file in source_files(*patterns)]


def content(path: Path) -> object:
    """Return a link's target, a file's bytes and whether it is executable, or None."""
    if path.is_symlink():
        return str(path.readlink())
    if path.is_file():
        return path.read_bytes(), os.access(path, os.X_OK)
    return None


def version(program: str) -> str | None:
    """Return a program's version, or None if it does not run."""
    try:
        return output(program, "--version")
    except (OSError, subprocess.CalledProcessError):
        return None


def output(*command: str) -> str:
    """Run a command, and return its standard output."""
    return subprocess.check_output(command, text=True)


def remove(path: Path) -> None:
    """Delete a file, a link or a folder, if it exists."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


if __name__ == "__main__":
    main()
