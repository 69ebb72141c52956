"""The examples in the package, and their copies in a user's folder.

``_example-files`` is a link to the repository's ``examples``, and a real folder in a wheel. The repository
runs an example as a module from its root. A copy is one flat folder, so it gets the modules that it imports
from other examples, and loses the prefix ``examples`` in its imports, paths and commands.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import BadArgument, OperationError

FILES: Final = Path(__file__).with_name("_example-files")
PILLOW: Final = "pip install pillow"
NETWORK: Final = "noria network up"
NATIVE: Final = f"{NETWORK} --native    # in a group, leave this out"
CONDA: Final = f"{NETWORK} --dir ../network --native --native-conda conda-forge  # in a group, leave this out"
"""The network lies outside the project, whose files Snakemake's jobs would otherwise list."""


@dataclass(frozen=True, slots=True)
class Example:
    """What an example shows, and the commands that start it in its folder."""

    summary: str
    commands: tuple[str, ...]
    paths: tuple[str, ...] = ()
    """Its files and folders, if it is not the one folder with its name."""


CATALOGUE: Final = {
    "raytrace": Example("Render a picture in plain Python.", (PILLOW, NETWORK, "python render.py")),
    "search": Example("Tune a small neural network in plain Python.", (NETWORK, "python search.py")),
    "alignment": Example("Compare proteins in plain Python.", (NETWORK, "python align.py")),
    "digits": Example(
        "Run a grid search with scikit-learn.",
        (
            "pip install scikit-learn",
            NETWORK,
            "python search.py",
        ),
    ),
    "models": Example(
        "Train models on a CSV file, and use the best one.",
        (
            "pip install pandas scikit-learn==1.9.1",
            NETWORK,
            "python train.py",
        ),
    ),
    "render": Example("Render a picture with a program in C.", (PILLOW, NETWORK, "python render.py")),
    "blender": Example(
        "Render an animation with Blender, on the native tier.",
        (
            "blender -b -P scene.py",
            "seq 48 > frames.txt",
            NATIVE,
            "noria job run --native --files scene.blend --output-dir frames --map frames.txt "
            "-- blender -b scene.blend -o //frame-#### -f {}",
        ),
    ),
    "torch": Example(
        "Search texts with a pretrained PyTorch model, on the native tier.",
        ("pip install sentence-transformers", NATIVE, 'python embed.py texts "Why does bread rise?"'),
    ),
    "r-sweep": Example(
        "Run an R simulation from an environment.yml, on the native tier.",
        (
            CONDA,
            "noria job run --native --conda environment.yml --files sweep.R --cores-per-call 2 "
            "--map sizes.txt --output-dir results -- Rscript sweep.R {}",
        ),
    ),
    "pipeline": Example(
        "Run a Snakemake workflow with a conda environment, on the native tier.",
        (CONDA, "snakemake --executor noria --jobs 4 --sdm conda"),
    ),
    "words": Example("Count words in C, Rust and AssemblyScript.", ("cat README.md",)),
    "court": Example("Catch a miner that lies, and get a refund.", ("python refund.py",)),
    "demo": Example("Follow a job until its work earns a block.", (PILLOW, "python demo.py")),
    "confidential": Example("Score records in enclaves.", (f"{NETWORK} --enclaves", "python risk.py")),
    "private-data": Example(
        "Sell reviewed results or noisy tables about private records.", ("python invent.py", "cat README.md")
    ),
    "hospitals": Example(
        "Pool noisy tables and a regression over three owners' records.",
        ("pip install scikit-learn==1.9.1", "cat README.md"),
    ),
    "notes": Example(
        "Keep a Flask application with a login running on the miners.",
        (
            "pip install flask",
            NETWORK,
            'noria deploy app.py --name notes --budget "50 NOR" --use "3 NOR/day"',
        ),
    ),
    "dashboard": Example(
        "Keep a Streamlit dashboard of a job's results running on the members' machines.",
        (
            "pip install streamlit",
            NATIVE,
            "python simulate.py",
            'noria deploy --native --name dash --budget "2000 NOR" -- streamlit run app.py',
            "noria app open dash",
        ),
    ),
    "inference": Example("Chat with a language model, and catch a miner that cheats.", ("cat README.md",)),
    "oracle": Example("Bring data to contracts. Has the interfaces for Solidity.", ("cat README.md",)),
    "insurer": Example("Ask a website and a model from a child chain, and pay a token.", ("cat README.md",)),
    "erc20": Example(
        "Deploy and use a token with web3.py.",
        ("pip install web3 vyper==0.4.3", "python erc20_demo.py"),
        ("erc20_demo.py", "contracts"),
    ),
}


def files_of(name: str) -> dict[Path, bytes]:
    """Return the contents of an example's copy, by relative path."""
    paths = CATALOGUE[name].paths
    root = FILES if paths else FILES / name
    waiting = [(root / path, root) for path in paths or (".",)]
    files: dict[Path, bytes] = {}
    while waiting:
        source, base = waiting.pop()
        target = source.relative_to(base)
        if target in files or source.name.startswith((".", "__pycache__")):
            continue
        if source.is_dir():
            waiting += [(child, base) for child in source.iterdir()]
        elif source.suffix in (".py", ".md"):
            text = source.read_text(encoding="utf-8")
            for module in re.findall(r"^from examples\.([\w.]+) import", text, re.MULTILINE):
                imported = FILES / f"{module.replace('.', '/')}.py"
                waiting.append((imported, imported.parent))
            files[target] = _flatten(text, name).encode()
        else:
            files[target] = source.read_bytes()
    return files


def _flatten(text: str, name: str) -> str:
    text = re.sub(r"python -m examples\.\w+\.(\w+)", r"python \1.py", text)
    text = re.sub(r"\bexamples\.(?:\w+\.)?(?=\w)", "", text)
    return re.sub(rf"\.venv/bin/(?=\w)|(?<!/)\bexamples/({name}/)?(?=\w+\.)", "", text)


def copy_example(name: str, folder: Path) -> list[Path]:
    """Copy an example into a folder, and return the new files.

    Raises
    ------
    BadArgument
        If no example has this name.
    OperationError
        If one of the files exists already. Nothing is then written.
    """
    if name not in CATALOGUE:
        raise BadArgument(f"no example is called {name!r}: choose one of {', '.join(CATALOGUE)}")
    files = {folder / path: content for path, content in sorted(files_of(name).items())}
    for path in files:
        blocked = (parent for parent in path.parents if _exists(parent) and not parent.is_dir())
        if taken := path if _exists(path) else next(blocked, None):
            raise OperationError(
                f"{taken} exists already: choose another folder: noria example {name} FOLDER"
            )
    for path, content in files.items():
        with writing(path, then="delete the partial copy and repeat the command"):
            path.parent.mkdir(parents=True, exist_ok=True)
            with path.open("xb") as file:
                file.write(content)
    return list(files)


def _exists(path: Path) -> bool:
    return path.is_symlink() or path.exists()
