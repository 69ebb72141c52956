"""List and hash the models of ``files=``, and make the read-only cache that calls get."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, TypeAlias

from noria.client.files.errors import refusal
from noria.client.files.hub.cache import CachedRevision, HubModel, find_revisions, is_blob
from noria.client.files.hub.torch_cache import (
    CHECKPOINTS,
    TORCH_HOME,
    TORCH_SCHEME,
    TRUSTED_LIST,
    TorchModel,
    hub_folder,
)
from noria.client.files.inputs.hashing import Version
from noria.client.files.inputs.snapshot import OnReading, hash_trees, source_of
from noria.client.files.inputs.trees import LocalFile, Tree, amount_of, check_size, scan
from noria.primitives.hashes import blake3
from noria.primitives.voice import LOGGER
from noria.work.files.manifest import Folder
from noria.work.files.source import FolderSource, version_digest

FOLDER: Final = ".noria/models"
"""The place of the cache among a call's files. No jail shows it in the working folder."""

Model: TypeAlias = HubModel | TorchModel
_Files: TypeAlias = dict[str, LocalFile]
"""The files of a model by their paths below `FOLDER`."""
_Listing: TypeAlias = dict[str, tuple[CachedRevision, Version]]
"""The files of a model by their paths in its repository."""


@dataclass(eq=False, slots=True)
class SentModels:
    """The models as they are at one ``submit`` or ``map``.

    Attributes
    ----------
    digests
        What ``resume`` compares for each model: the names and the content of its files.
    revisions
        Where those from Hugging Face come from.
    """

    source: FolderSource
    digests: Mapping[Model, bytes]
    revisions: Sequence[CachedRevision]
    bytes_max: int
    _joined: tuple[FolderSource, FolderSource] | None = field(default=None, init=False)

    @property
    def digest(self) -> bytes:
        """One digest for all models."""
        return blake3(repr(sorted((str(model), one) for model, one in self.digests.items())).encode())

    @property
    def has_torch_cache(self) -> bool:
        """Whether some come from PyTorch's cache."""
        return any(isinstance(model, TorchModel) for model in self.digests)

    def added_to(self, files: FolderSource | None) -> FolderSource:
        """Return a call's files together with the models, or raise `CannotTravel` if they are too large."""
        if files is None or not files.folder.entries:
            return self.source
        joined = self._joined
        if joined is None or joined[0] is not files:
            entries = [*files.folder.entries, *self.source.folder.entries]
            size = files.folder.size + self.source.folder.size
            check_size(min(self.digests), len(entries), size, self.bytes_max)
            folder = Folder(entries, bytes_max=self.bytes_max)
            joined = files, replace(files, folder=folder, places={**files.places, **self.source.places})
            self._joined = joined
        return joined[1]


class NamedModels:
    """The models of one executor. A script may download them until its first call. Thread-safe."""

    def __init__(self, names: Sequence[str], bytes_max: int) -> None:
        self._torch_models = sorted({TorchModel.parse(one) for one in names if one.startswith(TORCH_SCHEME)})
        self._models = sorted({HubModel.parse(one) for one in names if not one.startswith(TORCH_SCHEME)})
        self._bytes_max = bytes_max
        self._latest: tuple[dict[HubModel, _Listing], dict[TorchModel, _Files], SentModels] | None = None

    def read(self, on_reading: OnReading) -> SentModels | None:
        """Return the models as they are now, if any are named. Raises `CannotTravel` or `FileChanged`."""
        if not self._models and not self._torch_models:
            return None
        listings = {model: _list(model) for model in self._models}
        torch_files = {model: _list_torch(model, self._bytes_max) for model in self._torch_models}
        latest = self._latest
        if latest is None or latest[:2] != (listings, torch_files):
            latest = listings, torch_files, self._hash(listings, torch_files, on_reading)
            self._latest = latest
        return latest[2]

    def _hash(
        self,
        listings: Mapping[HubModel, _Listing],
        torch_files: Mapping[TorchModel, _Files],
        on_reading: OnReading,
    ) -> SentModels:
        trees: dict[Model, Tree] = {model: _resolve(model, listing) for model, listing in listings.items()}
        trees.update((model, Tree(Path(TORCH_HOME), files)) for model, files in torch_files.items())
        whole = Tree(Path(FOLDER))
        for tree in trees.values():
            whole.files |= tree.files
        if sum(file.size for file in whole.files.values()) > self._bytes_max:
            reason = f"a call gets at most {self._bytes_max >> 20:,} MiB of files"
            remedy = "keep only one format of the weights in the cache, or let calls download with connect="
            raise refusal(", ".join(map(str, trees)), reason, remedy)
        hash_trees([whole], on_reading)
        digests = {model: _digest(tree, whole) for model, tree in trees.items()}
        for model, tree in trees.items():
            if self._latest is None or self._latest[2].digests[model] != digests[model]:
                LOGGER.info("the calls get %r (%s)", str(model), amount_of([tree]))
        revisions = {revision for listing in listings.values() for revision, _ in listing.values()}
        source = source_of({FOLDER: whole}, self._bytes_max)
        return SentModels(source, digests, sorted(revisions), self._bytes_max)


def _list(model: HubModel) -> _Listing:
    """List a model without resolving its links, because this runs for every ``submit``.

    The marks in ``.no_exist`` stay here. Loading adds to them, and a prepaid call must keep its folder.
    """
    listing: _Listing = {}
    for revision in find_revisions(model):
        start = len(str(revision.repository))
        paths = [f"{revision.repository}/refs/{ref}" for ref in revision.refs]
        try:
            # With this list, the library refuses a partial snapshot if a call asks for the whole.
            if revision.listing.exists():
                paths.append(str(revision.listing))
            for path in (*paths, *_files_below(str(revision.snapshot))):
                listing[path[start:]] = revision, Version.of(os.stat(path))  # noqa: PTH116
        except OSError as error:
            reason = f"{error.filename!r} cannot be read ({error.strerror})"
            raise refusal(model, reason, model.download) from error
    if not any(name.startswith("/snapshots/") for name in listing):
        raise refusal(model, "its download has not finished", model.download)
    return listing


def _list_torch(model: TorchModel, bytes_max: int) -> _Files:
    hub = hub_folder()
    top = f"/{TORCH_HOME}/hub"
    # PyTorch creates this file if it is missing, which fails in a read-only cache. Calls get an empty one.
    files = {f"{top}/{TRUSTED_LIST}": LocalFile(str(hub), None)}
    for path in model.find(hub):
        # As in ``files=``, only a link that the user has named may leave its folder.
        named = (hub / CHECKPOINTS, hub / CHECKPOINTS / model.name, hub / model.name)
        tree = scan(path, hub, bytes_max, lambda real: real.endswith("/__pycache__"), named=named)
        files |= {f"{top}/{path.relative_to(hub)}{name}": file for name, file in tree.files.items()}
    return files


def _files_below(folder: str) -> Iterator[str]:
    for entry in list(os.scandir(folder)):
        if entry.is_dir(follow_symlinks=False):
            yield from _files_below(entry.path)
        else:
            yield entry.path


def _resolve(model: HubModel, listing: _Listing) -> Tree:
    tree = Tree(Path(model.folder))
    for name, (revision, version) in listing.items():
        repository = revision.repository.resolve()
        path = Path(f"{repository}{name}")
        real = path.resolve()
        if not stat.S_ISREG(real.stat().st_mode) or not (real == path or is_blob(real, repository)):
            reason = f"{str(path)!r} is neither a file nor a link to one of the cache's blobs"
            raise refusal(model, reason, "remove it, or replace it with a copy")
        # A hidden file is sent only if it comes from the hub, as ``.gitattributes`` does.
        if "/." not in name or real != path or revision.is_on_hub(name.split("/", 3)[-1]):
            tree.files[f"/{model.folder}{name}"] = LocalFile(str(real), version)
    return tree


def _digest(tree: Tree, hashed: Tree) -> bytes:
    rows = []
    for name in sorted(tree.files):
        _, top, kind, rest = name.split("/", 3)
        if top == TORCH_HOME:
            rows.append((rest, version_digest(hashed.chunks[name])))
        elif kind == "snapshots":
            rows.append((rest.partition("/")[2], version_digest(hashed.chunks[name])))
    return blake3(repr(rows).encode())
