"""Write the licence texts of the crates in the extension, which MIT, BSD and others ask of a binary.

The file is committed, so that every way of building a wheel includes it.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).resolve().parent.parent
OUTPUT = REPOSITORY / "requirements/crate-licences.txt"
TARGETS = ("x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu", "aarch64-apple-darwin")
LICENCE_NAME = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)
CODE_SUFFIXES = {".rs", ".yml"}
COPYRIGHT_COMMENT = re.compile(r"^(?://| \*) (Copyright .*\S)", re.MULTILINE)
STANDARD_TEXTS = {
    "Apache-2.0": ("serde", "LICENSE-APACHE"),
    "Apache-2.0 WITH LLVM-exception": ("wasmtime", "LICENSE"),
    "CC0-1.0": ("secp256k1", "LICENSE"),
    "MIT": ("serde", "LICENSE-MIT"),
}
"""Many crates are published without a licence file. These crates' files name no owner, and stand in."""
CARGO_SECONDS = 900
"""Cargo may have to download every crate."""
PREFACE = """\
Noria's extension contains Rust's standard library (MIT OR Apache-2.0) and the crates below, without changes.
Their source code is at https://crates.io. Each entry refers to the numbered texts after the list.
scripts/crate_licences.py writes this file."""

Crate = dict[str, Any]


def cargo(*arguments: str) -> str:
    """Return the output of a command of Cargo."""
    command = [os.environ.get("CARGO", "cargo"), *arguments, "--locked", "--color=never"]
    return subprocess.check_output(command, cwd=REPOSITORY, encoding="utf-8", timeout=CARGO_SECONDS)


def linked_crates() -> list[Crate]:
    """Return the metadata of the outside crates that any wheel contains."""
    # The metadata alone would also list the crates of unused features.
    targets = [f"--target={target}" for target in TARGETS]
    tree = cargo("tree", "--package=noria-python", "--edges=normal,no-proc-macro", "--prefix=none", *targets)
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    packages = json.loads(cargo("metadata", "--format-version=1"))["packages"]
    outside = {(crate["name"], crate["version"]): crate for crate in packages if crate["source"]}
    return [outside[key] for key in sorted(linked & outside.keys())]


def folder_of(crate: Crate) -> Path:
    """Return the folder in which Cargo has unpacked a crate."""
    return Path(crate["manifest_path"]).parent


def own_texts(folder: Path) -> dict[str, Path]:
    """Return a crate's licence files by their relative paths, including those of code that it bundles."""
    paths = sorted(path for path in folder.rglob("*") if LICENCE_NAME.match(path.name))
    files = [path for path in paths if path.is_file() and path.suffix not in CODE_SUFFIXES]
    return {str(file.relative_to(folder)): file for file in files}


def standard_texts(crate: Crate, folders: dict[str, Path]) -> dict[str, Path]:
    """Return the usual text of each licence that a crate names, or exit if one is unknown."""
    texts = {}
    for licence in re.split(r" OR | AND | ?/ ?", str(crate["license"])):
        if licence not in STANDARD_TEXTS:
            sys.exit(f"{crate['name']} has no text of its licence {licence}: add one to STANDARD_TEXTS")
        lender, name = STANDARD_TEXTS[licence]
        texts[f"The standard text of {licence}"] = folders[lender] / name
    return texts


def owners(crate: Crate) -> list[str]:
    """Return the notices in a crate's comments, and its authors, which a standard text lacks."""
    sources = [path for path in folder_of(crate).rglob("*") if path.suffix in {".rs", ".c"}]
    code = "\n".join(source.read_text("utf-8", "replace") for source in sources)
    authors = ", ".join(crate["authors"]) or f"the contributors to {crate['repository'] or crate['name']}"
    return [*sorted(set(COPYRIGHT_COMMENT.findall(code))), f"Authors: {authors}"]


def render(crates: list[Crate]) -> str:
    """Return the list of crates, followed by each distinct text once."""
    folders = {crate["name"]: folder_of(crate) for crate in crates}
    texts: dict[str, tuple[int, str]] = {}
    entries = []
    for crate in crates:
        lines = [f"{crate['name']} {crate['version']} ({crate['license']})"]
        files = own_texts(folder_of(crate))
        if all("/" in name for name in files):
            files |= standard_texts(crate, folders)
            lines += owners(crate)
        for name, file in files.items():
            text = file.read_text("utf-8").strip("\n")
            # Many copies of a licence differ only in their layout.
            words = " ".join(text.split())
            number, _ = texts.setdefault(words, (len(texts) + 1, text))
            lines.append(f"{name}: text {number}")
        entries.append("\n    ".join(lines))
    numbered = [f"======== Text {number} ========\n\n{text}" for number, text in texts.values()]
    return "\n\n".join([PREFACE, "\n".join(entries), *numbered]) + "\n"


if __name__ == "__main__":
    OUTPUT.write_text(render(linked_crates()), "utf-8")
