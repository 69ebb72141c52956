"""Print the tests that concern a change, as arguments for pytest.

These are the folders of the changed packages, and the test files that import a changed module, either
themselves or through other modules in ``tests``. Imports inside Noria are not followed, because nearly every
test would then be affected by nearly every change. Only the whole tiers show that nothing else has broken.
"""

import argparse
import ast
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

TESTS = Path("tests")
TESTS_OF_FOLDER = {
    ".ci": ["tooling/test_ci.py"],
    "Makefile": ["tooling/test_makefile.py"],
    "benchmarks": ["test_benchmark_pages.py"],
    "contracts": ["contracts"],
    "deploy": ["deploy"],
    "docs": ["test_benchmark_pages.py", "test_site.py"],
    "examples": ["examples"],
    "scripts": ["tooling"],
}
"""Files in these places reach their tests without an import."""
DOCUMENT_TESTS = TESTS / "test_documents.py"
"""Documents cite files, classes and tests, so any change can outdate them."""


def main() -> None:
    """Compare the working tree with a commit."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("base", help="the change is everything since the last commit shared with this one")
    chosen: set[Path] = set()
    importers = read_importers()
    for file in changed_files(parser.parse_args().base):
        found = {path for path in tests_of(file, importers) if path.exists()}
        if not found and file.suffix != ".md":
            print(f"No tests are known for {file}: run `make test` for it", file=sys.stderr)
        chosen |= {*found, DOCUMENT_TESTS}
    for path in sorted(chosen):
        if chosen.isdisjoint(path.parents):
            print(path)


def changed_files(base: str) -> list[Path]:
    """Return the changed, deleted and new files, whether they are committed or not."""
    changed = git("diff", "-z", "--name-only", "--no-renames", "--merge-base", base, "--")
    new = git("ls-files", "-z", "--others", "--exclude-standard")
    return [Path(name) for name in (changed + new).split("\0") if name]


def git(*arguments: str) -> str:
    """Return git's output, or exit with its error."""
    done = subprocess.run(["git", *arguments], capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"error: git cannot list the change: {done.stderr.strip()}; name a commit in BASE")
    return done.stdout


def tests_of(file: Path, importers: dict[str, set[Path]]) -> set[Path]:
    """Return the test files and folders for one file. Some may not exist."""
    found = {TESTS / name for name in TESTS_OF_FOLDER.get(file.parts[0], [])}
    if file.parts[:2] == ("src", "noria") and len(file.parts) > 3:
        found.add(TESTS / file.parts[2])
    modules = with_importers(file, importers)
    found |= {each for each in modules if is_test(each)}
    found |= {each.parent for each in modules if each.name == "conftest.py" and each.parent != TESTS}
    if file.parts[0] == TESTS.name and (file.name == "conftest.py" or not (found or is_test(file))):
        # Tests open data files and start programs by their paths, so the whole folder may depend on them.
        found.add(Path(*file.parent.parts[:2]))
    return found


def is_test(file: Path) -> bool:
    """Return whether pytest collects this file."""
    return file.is_relative_to(TESTS) and file.match("test_*.py")


def with_importers(file: Path, importers: dict[str, set[Path]]) -> set[Path]:
    """Return a file, and the modules in ``tests`` that import it directly or through each other."""
    reached = {file}
    waiting = [file]
    while waiting:
        new = importers[module_name(waiting.pop())] - reached
        reached |= new
        waiting += new
    return reached


def module_name(file: Path) -> str:
    """Return the name under which a file would be imported."""
    name = ".".join(file.with_suffix("").parts)
    return name.removeprefix("src.").removesuffix(".__init__")


def read_importers() -> dict[str, set[Path]]:
    """Return, for the name of each module, the files in ``tests`` that import it."""
    importers = defaultdict(set)
    for file in TESTS.rglob("*.py"):
        for name in imported_names(file):
            importers[name].add(file)
    return importers


def imported_names(file: Path) -> set[str]:
    """Return the names that a file imports. Each might be a module."""
    try:
        tree = ast.parse(file.read_bytes())
    except SyntaxError:
        return set()  # Pytest reports this better, and some test data needs a newer Python.
    names = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            names |= {each.name for each in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module:
            names |= {node.module, *(f"{node.module}.{each.name}" for each in node.names)}
    return names


if __name__ == "__main__":
    main()
