"""Explain what a call has sought among its models in vain. A miner's report only chooses the messages."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from noria.client.files.hub.cache import PREFIX, SCHEME, CachedRevision, HubModel, find_revisions
from noria.client.files.hub.sent import FOLDER
from noria.client.files.hub.torch_cache import CHECKPOINTS, TORCH_HOME, TorchModel, hub_folder
from noria.functions.capture.origins import CannotTravel
from noria.functions.results.decode import RemoteError

LOOKUPS_MAX: Final = 128
"""Loading a model misses a few dozen files. A miner could list thousands, and each costs a disk access."""
SHOWN_MAX: Final = 3
POOLING: Final = "modules.json"
"""Without this file, sentence-transformers builds another model. That is worth a false warning."""
_PART: Final = r"\w[\w.+-]{,99}"
_LOOKUP: Final = re.compile(
    rf"{re.escape(FOLDER)}/({PREFIX}{_PART})(?:/(refs|snapshots)/({_PART}(?:/{_PART}){{,8}}))?", re.ASCII
)
_WEIGHTS: Final = r"[\w*][\w.+*-]{,99}"
_TORCH_LOOKUP: Final = re.compile(
    rf"{re.escape(FOLDER)}/{TORCH_HOME}/hub/(?:{CHECKPOINTS}/({_WEIGHTS})|(?={_PART}\Z)([^_]+_.+_.+))",
    re.ASCII,
)
"""It matches a file or a listing of weights, or a repository's folder."""
_ADDRESS: Final = re.compile(r"\A(hf:/*|(https?:/+)?(huggingface|hf)\.co/)")
_ELSEWHERE: Final = re.compile(rf"(?!{re.escape(FOLDER)}/)(?:.*/)?({PREFIX}{_PART})/refs/.+", re.ASCII)
_LOCAL_DIR: Final = "/.cache/huggingface/download/"
"""The library keeps its records here, below the folder that ``local_dir=`` names."""


def model_advice(
    patterns: Sequence[str], sent: Sequence[CachedRevision], *, has_failed: bool = False
) -> list[str]:
    """Return a sentence for each model or file that a call has missed, and that the hub may have.

    Without a network, libraries take an absent file for one that the model does not have. They may then use a
    default, such as another pooling, and silently compute other numbers. `has_failed` says that the call
    has raised an error about a file.
    """
    snapshots = {(one.repository.name, one.commit) for one in sent}
    models: dict[str, HubModel] = {}
    files: dict[HubModel, list[str]] = {}
    for lookup in list(filter(None, map(_LOOKUP.fullmatch, patterns)))[:LOOKUPS_MAX]:
        folder, kind, rest = lookup.groups("")
        commit, _, name = rest.partition("/")
        if (folder, commit) not in snapshots:
            revision = commit if kind == "snapshots" else rest
            if revision or folder not in models:
                models[folder] = HubModel.of(folder, "" if revision == "main" else revision)
            continue
        same = [one for one in sent if (one.repository.name, one.commit) == (folder, commit)]
        if name and all(_may_be_on_hub(one, name, has_failed) for one in same):
            files.setdefault(HubModel.of(folder, "" if "main" in same[0].refs else commit), []).append(name)
    sentences = [*map(_unsent, list(models.values())[:SHOWN_MAX]), *_incomplete(files)]
    if has_failed and (other := next(filter(None, map(_ELSEWHERE.fullmatch, patterns)), None)):
        model = HubModel.of(other[1])
        sentences.append(
            f'a call looked for a model in a cache of its own, which files=["{model}"] does not fill: send '
            "it that way, and load it without cache_dir= or the like, here and in the calls"
        )
    if has_failed and sent and any(_LOCAL_DIR in f"/{pattern}" for pattern in patterns):
        sentences.append("a call cannot download into a folder: load a sent model without local_dir=")
    return sentences


def torch_advice(patterns: Sequence[str]) -> list[str]:
    """Return a sentence for the weights and repositories that a call has missed in PyTorch's cache."""
    lookups = filter(None, map(_TORCH_LOOKUP.fullmatch, patterns))
    names = list(dict.fromkeys(lookup[1] or lookup[2] for lookup in lookups))
    return [_unsent_torch(TorchModel(name)) for name in names[:SHOWN_MAX]]


def is_about_file(error: Exception) -> bool:
    """Return whether a call's error may stem from a missing file, even if its class is not imported here."""
    return isinstance(error, OSError) or (
        isinstance(error, RemoteError) and str(error).startswith("huggingface_hub.")
    )


def spelling_advice(text: str) -> str:
    """Return the end of the refusal of a missing path, if it is a model's URL or a cached model's name."""
    name = _ADDRESS.sub("", text)
    try:
        model = HubModel.parse(SCHEME + re.sub(r"/(tree|blob|resolve)/.*", "", name))
        if name == text:
            find_revisions(model)
    except (ValueError, CannotTravel):
        return ""
    return f': for the model from Hugging Face, write the string "{model}"'


def _may_be_on_hub(revision: CachedRevision, name: str, has_failed: bool) -> bool:
    known = revision.is_on_hub(name)
    if known is not None:
        return known
    # Every load misses optional files. The library marks no absent folder, and with some mirrors nothing.
    would_be_marked = revision.marks.is_dir() and "." in name
    return has_failed or would_be_marked or name == POOLING


def _unsent(model: HubModel) -> str:
    remedy = f'send it with files=["{model}"]'
    try:
        find_revisions(model)
    except CannotTravel:
        remedy = f"{model.download}, and {remedy}"
    return f"a call looked for the model {model.name}, which it lacks: {remedy}"


def _unsent_torch(model: TorchModel) -> str:
    remedy = f'send it with files=["{model}"]'
    try:
        model.find(hub_folder())
    except CannotTravel:
        remedy = f"load it once on this machine, and {remedy}"
    return f"a call looked for {model.name} in PyTorch's cache: {remedy}, or load the model into a global"


def _incomplete(files: dict[HubModel, list[str]]) -> Iterator[str]:
    for model, names in files.items():
        shown = ", ".join(map(repr, names[:SHOWN_MAX]))
        yield f"a call looked for {shown} of {model}, which your cache lacks too: {model.download}"
