"""Folders stay small, and what tests share is in helper modules: no file imports from a test file."""

import os
import re
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parent.parent
IMPORT = re.compile(r"\b(?:from|import) (tests[\w.]*)(?: import (\([^)]*\)|.*))?")
ALLOWED = {
    # Noria sends these functions, and how it sends one depends on the module that defines it.
    ("tests/test_features.py", "tests.client.logs.test_executors"),
}
CODE_FOLDERS = ("benchmarks", "contracts", "crates", "examples", "scripts", "src", "tests")
GENERATED_FOLDERS = {"__pycache__", "node_modules", "target"}
FOLDER_FILES_MAX = 28
"""A reader can still scan so many names at once."""
LARGE_FOLDERS = {
    "benchmarks/results": "data: one file for each benchmark",
    "crates/network/src": "the modules of one crate, which have not been grouped yet",
    "src/noria/execution/artifacts": "data: one file for each version of a contract",
    "src/noria/native/bootstrap": "payloads and saved pickles name these modules",
    "src/noria/work/carried": "unit ids cover the names of these files",
    "src/noria/work/science_patches": "unit ids cover the names of these modules",
}


def imported_test_files(text: str) -> set[str]:
    """Find them in the code and in the scripts that it holds as strings."""
    found = set()
    for module, names in IMPORT.findall(text):
        if ".test_" in module:
            found.add(module)
        else:
            found.update(f"{module}.{name}" for name in re.findall(r"\btest_\w+", names))
    return {module for module in found if (REPOSITORY / f"{module.replace('.', '/')}.py").exists()}


def test_no_file_imports_from_a_test_file() -> None:
    found = {
        (path.relative_to(REPOSITORY).as_posix(), module)
        for folder in ("tests", "benchmarks")
        for path in (REPOSITORY / folder).rglob("*.py")
        for module in imported_test_files(path.read_text(encoding="utf-8"))
    }
    assert found == ALLOWED


def large_folders(root: Path) -> set[str]:
    large = set()
    for top in CODE_FOLDERS:
        for folder, children, files in os.walk(root / top):
            children[:] = [name for name in children if name not in GENERATED_FOLDERS and name[0] != "."]
            if sum(name[0] != "." for name in files) > FOLDER_FILES_MAX:
                large.add(Path(folder).relative_to(root).as_posix())
    return large


def test_only_the_listed_folders_are_large() -> None:
    assert large_folders(REPOSITORY) == set(LARGE_FOLDERS), (
        "divide the folder by ideas, or drop its exception"
    )


def test_one_file_too_many_is_noticed(tmp_path: Path) -> None:
    for folder, count in (("src/full", 28), ("src/full/over", 29), ("src/__pycache__", 29)):
        (tmp_path / folder).mkdir(parents=True)
        for number in range(count):
            (tmp_path / folder / f"{number}.py").touch()
    assert large_folders(tmp_path) == {"src/full/over"}
