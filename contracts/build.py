"""Compile the system contracts into ``src/noria/execution/artifacts``, one JSON file per version.

The artefacts are committed, so a node needs no compiler. ``--check`` verifies that they match the sources.

A source file defines all versions of its contract. The lines from ``# fork NAME`` to ``# end fork`` exist
only from that hard fork on. The lines between ``# until NAME`` and ``# end until`` exist only before it.
Blocks of one kind do not nest. ``--show NAME`` prints one version, such as ``Settlement.wages``.

The line ``# include PATH`` stands for the text of that file, so the artefact's source hash covers it.
"""

import argparse
import hashlib
import json
import re
import sys
from importlib.metadata import version
from pathlib import Path
from typing import Any

from noria.execution.spec.forks import FORKS

CONTRACTS = Path(__file__).resolve().parent
ARTIFACTS = CONTRACTS.parent / "src" / "noria" / "execution" / "artifacts"
COMPILER = "0.4.3"
DEPLOYED_BY_USERS = {"FeedMirror"}
NEVER_FORKED = {"ChildPortal"}
"""A child's genesis holds these, so they ignore the forks of a file that they include."""
FORK_BLOCK = re.compile(r"^ *# fork (\S+)\n.*?^ *# end fork\n", re.MULTILINE | re.DOTALL)
UNTIL_BLOCK = re.compile(r"^ *# until (\S+)\n(.*?)^ *# end until\n", re.MULTILINE | re.DOTALL)
INCLUDE = re.compile(r"^# include (\S+)\n", re.MULTILINE)


def versions(source: Path) -> dict[str, str]:
    """Return the text of each version by its artefact's name: ``NAME`` first, then ``NAME.FORK``."""
    text = source.read_text(encoding="utf-8")
    text = INCLUDE.sub(lambda line: (CONTRACTS / line[1]).read_text(encoding="utf-8"), text)
    marked = {*FORK_BLOCK.findall(text), *(fork for fork, _ in UNTIL_BLOCK.findall(text))}
    if unknown := marked - set(FORKS):
        sys.exit(f"{source.name}: unknown fork {min(unknown)}: add it to noria.execution.spec.forks")

    def with_forks(active: list[str]) -> str:
        # An artefact holds the hash of its text, so earlier versions must not contain the markers.
        kept = UNTIL_BLOCK.sub(lambda block: "" if block[1] in active else block[2], text)
        return FORK_BLOCK.sub(lambda block: block[0] if block[1] in active else "", kept)

    forks = [fork for fork in FORKS if fork in marked and source.stem not in NEVER_FORKED]
    later = {f"{source.stem}.{fork}": with_forks(forks[: i + 1]) for i, fork in enumerate(forks)}
    return {source.stem: with_forks([]), **later}


def compile_contract(source: Path, text: str) -> dict[str, Any]:
    """Return the artefact of one version of a contract; the settings come from the pragmas at its top."""
    from vyper.compiler import compile_from_file_input
    from vyper.compiler.input_bundle import FileInput

    # A relative path keeps the output independent of this machine.
    path = Path(source.name)
    formats = ["abi", "bytecode", "bytecode_runtime", "layout", "settings_dict"]
    output: dict[str, Any] = compile_from_file_input(FileInput(0, path, path, text), output_formats=formats)
    settings, layout = output["settings_dict"], output["layout"]
    immutables = sorted(layout.get("code_layout", {}).items(), key=lambda item: item[1]["offset"])
    # Genesis appends the immutables to the code in this order, one word each.
    assert [item["offset"] for _, item in immutables] == [32 * i for i in range(len(immutables))]
    return {
        "name": source.stem,
        "abi": output["abi"],
        "runtime_bytecode": output["bytecode_runtime"],
        "immutables": [name for name, _ in immutables],
        "storage": {name: item["slot"] for name, item in layout.get("storage_layout", {}).items()},
        "compiler": f"vyper {COMPILER}",
        "settings": {"evm_version": settings["evm_version"], "optimize": settings["optimize"]},
        "source_sha256": hashlib.sha256(text.encode()).hexdigest(),
        **({"creation_bytecode": output["bytecode"]} if source.stem in DEPLOYED_BY_USERS else {}),
    }


def encode(artifact: dict[str, Any]) -> str:
    """Return the text of an artefact file."""
    return json.dumps(artifact, indent=2) + "\n"


def main() -> int:
    """Write the artefacts, or compare them with ``--check``; return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing; fail on any difference")
    parser.add_argument("--show", metavar="NAME", help="print the source of this version")
    arguments = parser.parse_args()
    check: bool = arguments.check

    if (installed := version("vyper")) != COMPILER:
        print(f"vyper {installed} is installed, {COMPILER} is needed: make build", file=sys.stderr)
        return 1
    sources = {
        f"{name}.json": (source, text)
        for source in sorted(CONTRACTS.glob("*.vy"))
        for name, text in versions(source).items()
    }
    if arguments.show:
        if f"{arguments.show}.json" not in sources:
            sys.exit(f"no version {arguments.show}: choose from {', '.join(name[:-5] for name in sources)}")
        print(sources[f"{arguments.show}.json"][1], end="")
        return 0
    stale = {path.name for path in ARTIFACTS.glob("*.json")} - set(sources)
    for name in sorted(stale):
        if check:
            print(f"artefact {name} has no contract: delete it", file=sys.stderr)
            return 1
        (ARTIFACTS / name).unlink()
    for name, (source, code) in sources.items():
        target = ARTIFACTS / name
        text = encode(compile_contract(source, code))
        if target.exists() and target.read_text(encoding="utf-8") == text:
            print(f"{target.stem}: up to date")
        elif check:
            print(f"{source.name}: its artefact is out of date: make contracts", file=sys.stderr)
            return 1
        else:
            ARTIFACTS.mkdir(parents=True, exist_ok=True)
            target.write_text(text, encoding="utf-8")
            print(f"{target.stem}: compiled")
    return 0


if __name__ == "__main__":
    sys.exit(main())
