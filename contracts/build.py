"""Compile the system contracts into ``src/noria/execution/artifacts``, one JSON file per version.

The artefacts are committed, so a node needs no compiler. Each source file is the newest version of its
contract, and `FORKS` names that version's artefact. Chains have executed the released artefacts, so this
script never writes one. Their exact texts are in one archive.
"""

import argparse
import hashlib
import io
import json
import sys
import tarfile
from importlib.metadata import version
from pathlib import Path
from typing import Any

from noria.execution.spec.forks import FORKS

CONTRACTS = Path(__file__).resolve().parent
ARTIFACTS = CONTRACTS.parent / "src" / "noria" / "execution" / "artifacts"
ARCHIVE = CONTRACTS.parent / "tests" / "compatibility" / "archives" / "contracts.tar.xz"
COMPILER = "0.4.3"
DEPLOYED_BY_USERS = {"FeedMirror"}


class ContractBuildError(Exception):
    """The sources, the forks and the artefacts do not fit together."""


def contract_of(name: str) -> str:
    """Return the contract of a version: ``Settlement`` for ``Settlement.wages``."""
    return name.partition(".")[0]


def installed_versions() -> list[str]:
    """Return the versions that forks install, oldest first."""
    return [name for fork in FORKS.values() for name in fork.contracts.values()]


def current_texts() -> dict[str, str]:
    """Return the text of each source file by the name of its contract's newest version."""
    newest = {contract_of(name): name for name in installed_versions()}
    sources = sorted(CONTRACTS.glob("*.vy"))
    return {newest.get(source.stem, source.stem): source.read_text(encoding="utf-8") for source in sources}


def released_texts() -> dict[str, str]:
    """Return the text of each released version by its name."""
    texts = {}
    with tarfile.open(ARCHIVE) as archive:
        for member in archive:
            if file := archive.extractfile(member):
                texts[member.name.removesuffix(".vy")] = file.read().decode()
    return texts


def compile_contract(name: str, text: str) -> dict[str, Any]:
    """Return the artefact of one version of a contract; the settings come from the pragmas at its top."""
    from vyper.compiler import compile_from_file_input
    from vyper.compiler.input_bundle import FileInput

    # A relative path keeps the output independent of this machine.
    path = Path(f"{contract_of(name)}.vy")
    formats = ["abi", "bytecode", "bytecode_runtime", "layout", "settings_dict"]
    output: dict[str, Any] = compile_from_file_input(FileInput(0, path, path, text), output_formats=formats)
    settings, layout = output["settings_dict"], output["layout"]
    immutables = sorted(layout.get("code_layout", {}).items(), key=lambda item: item[1]["offset"])
    # Genesis appends the immutables to the code in this order, one word each.
    assert [item["offset"] for _, item in immutables] == [32 * i for i in range(len(immutables))]
    return {
        "name": path.stem,
        "abi": output["abi"],
        "runtime_bytecode": output["bytecode_runtime"],
        "immutables": [variable for variable, _ in immutables],
        "storage": {variable: item["slot"] for variable, item in layout.get("storage_layout", {}).items()},
        "compiler": f"vyper {COMPILER}",
        "settings": {"evm_version": settings["evm_version"], "optimize": settings["optimize"]},
        "source_sha256": hashlib.sha256(text.encode()).hexdigest(),
        **({"creation_bytecode": output["bytecode"]} if path.stem in DEPLOYED_BY_USERS else {}),
    }


def encode(artifact: dict[str, Any]) -> str:
    """Return the text of an artefact file."""
    return json.dumps(artifact, indent=2) + "\n"


def without_source_hashes(artifact: dict[str, Any]) -> dict[str, Any]:
    """Return the parts of an artefact that a comment cannot change."""
    creation = bytes.fromhex(artifact.get("creation_bytecode", "0x")[2:])
    # Vyper appends metadata that holds a hash of the source, and ends with its own length.
    metadata_bytes = int.from_bytes(creation[-2:])
    return artifact | {"source_sha256": None, "creation_bytecode": creation[:-metadata_bytes]}


def check_released(name: str, text: str) -> None:
    """Raise `ContractBuildError` unless a text compiles to the same program as a released version."""
    released = without_source_hashes(json.loads((ARTIFACTS / f"{name}.json").read_bytes()))
    current = without_source_hashes(compile_contract(name, text))
    if changed := [field for field in current if current[field] != released[field]]:
        raise ContractBuildError(
            f"{contract_of(name)}.vy differs from the released {name}.json in {', '.join(changed)}: undo the"
            ' change, or follow "Adding a hard fork" in contracts/README.md'
        )


def check_names(current: set[str], released: set[str]) -> None:
    """Raise `ContractBuildError` if a version lacks its text, or if a released file is missing."""
    stored = {path.stem for path in ARTIFACTS.glob("*.json")}
    if missing := released - stored:
        raise ContractBuildError(f"the released {min(missing)}.json is missing: restore it with git")
    if missing := set(map(contract_of, released)) - set(map(contract_of, current)):
        raise ContractBuildError(f"{min(missing)}.vy is missing: restore it with git")
    if missing := set(installed_versions()) - current - released:
        raise ContractBuildError(
            f"a fork installs {min(missing)}, which is neither released nor a source file's newest version:"
            " correct its name, or merge the unreleased forks"
        )
    if stale := stored - current - released:
        raise ContractBuildError(f"artefact {min(stale)}.json has no contract: delete it")


def build(*, may_write: bool) -> None:
    """Compare each source with its artefact, and write the unreleased artefacts that differ."""
    if (installed := version("vyper")) != COMPILER:
        raise ContractBuildError(f"vyper {installed} is installed, {COMPILER} is needed: make build")
    current = current_texts()
    released = set(released_texts())
    check_names(set(current), released)
    for name, text in current.items():
        if name in released:
            check_released(name, text)
            print(f"{name}: as released")
            continue
        target = ARTIFACTS / f"{name}.json"
        content = encode(compile_contract(name, text))
        if target.exists() and target.read_text(encoding="utf-8") == content:
            print(f"{name}: up to date")
        elif may_write:
            target.write_text(content, encoding="utf-8")
            print(f"{name}: compiled")
        else:
            raise ContractBuildError(f"{contract_of(name)}.vy: its artefact is out of date: make contracts")


def compiled_texts() -> dict[str, str]:
    """Return the text that each artefact's hash covers. A released one lacks later changes of comments."""
    return current_texts() | released_texts()


def release() -> None:
    """Add the unreleased versions to the archive, after which their artefacts cannot change."""
    build(may_write=False)
    # An interruption must not lose the released texts.
    partial = ARCHIVE.with_suffix(".partial")
    with tarfile.open(partial, "w:xz") as archive:
        for name, text in sorted(compiled_texts().items()):
            content = text.encode()
            member = tarfile.TarInfo(f"{name}.vy")
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    partial.replace(ARCHIVE)
    print(f"{ARCHIVE.name} holds every version")


def show(name: str) -> None:
    """Print the text of one version."""
    texts = compiled_texts()
    if name not in texts:
        raise ContractBuildError(f"no version {name}: choose from {', '.join(sorted(texts))}")
    print(texts[name], end="")


def main() -> int:
    """Run the command line, and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    modes = parser.add_mutually_exclusive_group()
    modes.add_argument("--check", action="store_true", help="write nothing; fail on any difference")
    modes.add_argument("--show", metavar="NAME", help="print one version, such as Settlement.wages")
    modes.add_argument("--release", action="store_true", help="add the unreleased versions to the archive")
    arguments = parser.parse_args()
    try:
        if arguments.show is not None:
            show(arguments.show)
        elif arguments.release:
            release()
        else:
            build(may_write=not arguments.check)
    except ContractBuildError as error:
        print(error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
