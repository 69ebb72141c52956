"""``noria model``: serve, import, install, list and remove language models."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Annotated

import typer

from noria.cli.model import serve
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import NodeOption, requester_access
from noria.inference.models.builtin import BUILT_IN, install_built_in
from noria.inference.models.download import discard
from noria.inference.models.errors import InvalidModelName, UnknownModel
from noria.inference.models.importer import install_source, measure_perplexity, read_source
from noria.inference.models.names import parse_id, parse_name
from noria.inference.models.store import InstalledModel, ModelStore, is_intact
from noria.primitives.errors import BadArgument, bad_argument
from noria.work.runtimes import Progress, stderr_progress
from noria.work.units.ids import ProgramId

app = typer.Typer(help="Serve and manage language models.", no_args_is_help=True)
app.command("serve", epilog=serve.EXAMPLES)(serve.serve_model)

NameOption = Annotated[str | None, typer.Option("--name", help="The model's name on this machine.")]


@app.command(
    "import",
    epilog=examples(
        "noria model import SmolLM2-360M-Instruct-Q8_0.gguf",
        "noria model import SmolLM2-360M-Instruct --name smollm2-360m",
    ),
)
def import_file(
    path: Annotated[Path, typer.Argument(help="A GGUF file, or a Hugging Face folder with safetensors.")],
    name: NameOption = None,
    measure: Annotated[
        bool, typer.Option("--perplexity/--no-perplexity", help="Measure the quality before and after.")
    ] = True,
    node: NodeOption = None,
    json_output: JsonOption = False,
) -> None:
    """Convert a model to integer arithmetic and install it.

    The same file gets the same id on every machine. The model must have the architecture `llama`, `qwen2`
    or `qwen3`, and a byte-level BPE tokeniser.
    """
    from noria.cli.model.report import report_model

    _check_name(name)
    with stderr_progress() as progress:
        source = read_source(Path(os.path.expanduser(path)))  # noqa: PTH111 - tolerates an unknown user
        model = install_source(source, ModelStore(), name=name, progress=progress)
        perplexity = measure_perplexity(source, model, progress) if measure else None
    report_model(model, node, perplexity, as_json=json_output)


@app.command("install", epilog=examples("noria model install smollm2", "noria model install ID --name chat"))
def install(
    model: Annotated[
        str, typer.Argument(help="smollm2, smollm2-1.7b, or the id of a model that a miner offers.")
    ],
    name: NameOption = None,
    node: NodeOption = None,
    json_output: JsonOption = False,
) -> None:
    """Download a built-in model from its maker, or any model from the network's miners.

    If the model is already installed, this verifies and repairs it. `noria mine` offers all installed models.
    """
    from noria.cli.model.report import report_model

    _check_name(name)
    with stderr_progress() as progress:
        installed = _install(model.strip(), ModelStore(), name, node, progress)
    report_model(installed, node, None, as_json=json_output)


@app.command("list", epilog=examples("noria model list", "noria model list --json"))
def list_models(node: NodeOption = None, json_output: JsonOption = False) -> None:
    """List the installed models with their ids and prices."""
    from noria.cli.model.report import report_models

    report_models(ModelStore().installed(), node, as_json=json_output)


@app.command("remove", epilog=examples("noria model remove smollm2"))
def remove(model: Annotated[str, typer.Argument(help="The model's name or id.")]) -> None:
    """Delete an installed model, and the download of a built-in one. Files that you imported stay."""
    store = ModelStore()
    found = store.find(model)
    with stderr_progress() as progress:
        store.remove(found, progress)
        if found.name in BUILT_IN:
            discard(BUILT_IN[found.name], progress)
    print(f"removed {found.name}")


def _check_name(name: str | None) -> None:
    with bad_argument(InvalidModelName, prefix="--name: "):
        if name is not None:
            parse_name(name)


def _install(
    text: str, store: ModelStore, name: str | None, node: str | None, progress: Progress
) -> InstalledModel:
    try:
        found: InstalledModel | None = store.find(text)
    except UnknownModel:
        found = store.owner(program) if (program := parse_id(text)) else None
    if found and is_intact(found):
        return found if name is None else store.rename(found, name, progress)
    if built_in := BUILT_IN.get(text.lower()):
        return install_built_in(built_in, store, name=name or text, progress=progress)
    if program := (found.program_id if found else parse_id(text)):
        return asyncio.run(_fetch(program, store, name, node, progress))
    raise BadArgument(
        f"'{text}' is neither a built-in name ({', '.join(BUILT_IN)}) nor an id of 64 hexadecimal digits; "
        "for a file or folder, use `noria model import`"
    )


async def _fetch(
    program: ProgramId, store: ModelStore, name: str | None, node: str | None, progress: Progress
) -> InstalledModel:
    from noria.inference.gateway.hiring import fetch_model

    progress("looking for miners that have the model", -1)
    async with requester_access(node) as access:
        return await fetch_model(access, program, store, name=name, progress=progress)
