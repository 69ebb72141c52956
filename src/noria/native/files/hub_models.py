"""The variables that lead a call's libraries to the models of ``files=``."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import msgspec

from noria.client.files.hub.cache import LIBRARY_VARIABLES
from noria.client.files.hub.sent import FOLDER, SentModels
from noria.client.files.hub.torch_cache import TORCH_HOME
from noria.client.files.inputs.absolute_names import CurrentFolder
from noria.jail.protocol.calls import Call
from noria.native.bootstrap.references import (
    MODEL_LINK,
    MODEL_LINKS_VARIABLE,
    MODELS_VARIABLE,
    OUTSIDE_VARIABLE,
)


class ModelVariables:
    """Adds the variables for models to the headers of an executor whose current folder is `base`.

    A script may hold the name of its cache, as in a path from ``hf_hub_download``. That name then becomes a
    link to the sent cache. Miners learn it only from a call that holds it anyway. Later calls keep the link,
    and so share the warm jail.
    """

    def __init__(self, base: Path) -> None:
        self._base = base
        self._names: dict[Path, list[CurrentFolder]] = {}

    def added_to(self, call: Call, models: SentModels | None, pieces: Sequence[bytes] = ()) -> Call:
        """Return the header for a call with these models, and these pieces in its payload."""
        if models is None:
            return call
        env = dict(call.env)
        if models.revisions:
            # The hub could answer with a newer revision than the one that was sent.
            env.setdefault("HF_HUB_OFFLINE", "1")
            for name in ("HF_HUB_CACHE", *(env.keys() & LIBRARY_VARIABLES)):
                env[name] = f"/{FOLDER}"
        if models.has_torch_cache:
            env["TORCH_HOME"] = f"/{FOLDER}/{TORCH_HOME}"
        # Other variables need another jail, so no call meets a model that was loaded from older weights.
        env[MODELS_VARIABLE] = models.digest.hex()
        caches = sorted({revision.repository.parent for revision in models.revisions})
        inner = [str(cache.relative_to(self._base)) for cache in caches if self._base in cache.parents]
        texts = [*pieces, *(value.encode() for value in env.values())]
        if links := [f"{name}\t{MODEL_LINK}" for cache in caches for name in self._held_names(cache, texts)]:
            env[OUTSIDE_VARIABLE] = "\n".join([*env.get(OUTSIDE_VARIABLE, "").splitlines(), *links])
            inner.append(MODEL_LINK)
        if inner:
            env[MODEL_LINKS_VARIABLE] = "\n".join(f"{name}\t{FOLDER}" for name in inner)
        return msgspec.structs.replace(call, env=tuple(sorted(env.items())))

    def _held_names(self, cache: Path, pieces: Sequence[bytes]) -> list[Path]:
        if cache not in self._names:
            self._names[cache] = list(map(CurrentFolder, sorted({cache, cache.resolve()})))
        for name in self._names[cache]:
            if not name.is_linked and name.is_named_in(pieces, None):
                name.is_linked = True
        return [name.path for name in self._names[cache] if name.is_linked]
