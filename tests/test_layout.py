"""What tests share is in helper modules: no file imports from a test file."""

import re
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parent.parent
IMPORT = re.compile(r"\b(?:from|import) (tests[\w.]*)(?: import (\([^)]*\)|.*))?")
ALLOWED = {
    # Noria sends these functions, and how it sends one depends on the module that defines it.
    ("tests/test_features.py", "tests.client.logs.test_executors"),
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
