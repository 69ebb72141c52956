"""Find a model in Hugging Face's cache.

Its *repository* is the folder ``models--owner--name``, which holds::

    refs/main                   the commit of a branch or a tag
    snapshots/COMMIT/FILE       a link to a blob, or the file itself on a disk without links
    blobs/HASH                  the content, or a link into the folder ``blobs`` that all repositories share
    trees/COMMIT.json           the list of the commit's files, if a download has needed it
    .no_exist/COMMIT/FILE       marks a file that the commit lacks
"""

from __future__ import annotations

import json
import os
import re
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from noria.client.files.errors import refusal
from noria.client.files.hub.torch_cache import TORCH_SCHEME

SCHEME: Final = "hf://"
PREFIX: Final = "models--"
LIBRARY_VARIABLES: Final = ("SENTENCE_TRANSFORMERS_HOME", "TRANSFORMERS_CACHE")
"""Each gives one library a cache of its own, with the same layout."""
_WORD: Final = r"\w[\w.+-]*"
_NAME: Final = re.compile(
    rf"{SCHEME}(?:models/)?({_WORD}(?:/{_WORD})?)/?(?:@({_WORD}(?:/{_WORD})*))?", re.ASCII
)
_OTHER_KIND: Final = re.compile(rf"{SCHEME}(datasets|spaces|kernels|buckets)/")
"""As in Hugging Face's library, these words and ``models`` name a kind of repository, and never an owner."""


class HubModel(NamedTuple):
    """A model's name on the hub, and the branch, tag or commit that the user has chosen, if any."""

    name: str
    revision: str = ""

    @classmethod
    def parse(cls, text: str) -> HubModel:
        """Read an entry of ``files=``, or raise `ValueError`."""
        if other := _OTHER_KIND.match(text):
            raise ValueError(
                f"files= names {text!r}, but {SCHEME} sends only models, and no {other[1]}: download its "
                "files to a folder, and name that"
            )
        found = _NAME.fullmatch(text)
        if found is None:
            raise ValueError(
                f"files= names {text!r}, which is not a whole model: write {SCHEME}owner/name, or "
                f"{SCHEME}owner/name@revision"
            )
        return cls(found[1], found[2] or "")

    @classmethod
    def of(cls, folder: str, revision: str = "") -> HubModel:
        """Return the model whose repository has this name."""
        return cls(folder.removeprefix(PREFIX).replace("--", "/"), revision)

    @property
    def folder(self) -> str:
        """The name of its repository."""
        return PREFIX + self.name.replace("/", "--")

    @property
    def download(self) -> str:
        """The advice that puts it into the cache."""
        revision = f" --revision {self.revision}" if self.revision else ""
        return f"load it once on this machine as the calls do, or run `hf download {self.name}{revision}`"

    def __str__(self) -> str:
        return f"{SCHEME}{self.name}@{self.revision}".removesuffix("@")


class CachedRevision(NamedTuple):
    """A commit in a repository, and the branches or tags by which calls may ask for it."""

    repository: Path
    commit: str
    refs: tuple[str, ...] = ()

    @property
    def snapshot(self) -> Path:
        """The folder with the downloaded files."""
        return self.repository / "snapshots" / self.commit

    @property
    def listing(self) -> Path:
        """The file that lists the commit's files. It may not exist."""
        return self.repository / "trees" / f"{self.commit}.json"

    @property
    def marks(self) -> Path:
        """The folder that marks the files which the commit lacks. It may not exist."""
        return self.repository / ".no_exist" / self.commit

    def is_on_hub(self, name: str) -> bool | None:
        """Return whether the commit has a file, or None if the cache does not tell."""
        with suppress(OSError, ValueError, KeyError, TypeError):
            if (self.marks / name).exists():
                return False
            return name in json.loads(self.listing.read_bytes())["files"]
        return None


def is_model(name: object) -> bool:
    """Return whether an entry of ``files=`` names a model."""
    return isinstance(name, str) and name.startswith((SCHEME, TORCH_SCHEME))


def cache_folders() -> list[Path]:
    """Return the caches that this process's libraries may use."""
    variables = os.environ
    home = variables.get("HF_HOME") or f"{variables.get('XDG_CACHE_HOME') or '~/.cache'}/huggingface"
    usual = variables.get("HF_HUB_CACHE") or variables.get("HUGGINGFACE_HUB_CACHE") or f"{home}/hub"
    # The library reads the variables only at its import.
    imported = getattr(sys.modules.get("huggingface_hub.constants"), "HF_HUB_CACHE", None)
    names = filter(None, (usual, imported, *map(variables.get, LIBRARY_VARIABLES)))
    expanded = (os.path.expandvars(os.path.expanduser(name)) for name in names)  # noqa: PTH111 - it never raises
    return [Path(name).absolute() for name in dict.fromkeys(expanded)]


def find_revisions(model: HubModel) -> list[CachedRevision]:
    """Return a model's revision in each cache that has it, or raise `CannotTravel`."""
    caches = cache_folders()
    found = [one for cache in caches if (one := _revision_in(cache / model.folder, model.revision))]
    if not found:
        remedy = model.download
        if similar := _similar(model, caches):
            remedy += f". If the calls load {' or '.join(similar)}, name that instead"
        raise refusal(model, f"Hugging Face's cache {str(caches[0])!r} lacks that model", remedy)
    if len({one.commit for one in found}) > 1:
        places = " and ".join(repr(str(one.repository)) for one in found)
        raise refusal(model, f"{places} hold different revisions", "remove the one that you do not use")
    return found


def repository_of(path: Path) -> Path | None:
    """Return the resolved repository if an absolute path is a snapshot in a cache, or lies in one."""
    if "snapshots" not in path.parts:
        return None
    # The last part may be a link to a blob.
    path = Path(os.path.normpath(Path(os.path.realpath(path.parent), path.name)))
    for folder in path.parents:
        if folder.name == "snapshots" and folder.parent.name.startswith(PREFIX):
            return folder.parent
    return None


def is_blob(real: Path, repository: Path) -> bool:
    """Return whether a resolved path is content to which a resolved repository's snapshots may link."""
    return real.parent == repository / "blobs" or real.parent.parent == repository.parent / "blobs"


def _revision_in(repository: Path, revision: str) -> CachedRevision | None:
    commits = _commits(repository)
    if revision in commits:
        return CachedRevision(repository, revision)
    ref = revision or "main"
    if commit := _read_ref(repository / "refs" / ref):
        return CachedRevision(repository, commit, (ref,)) if commit in commits else None
    if revision or len(commits) != 1:
        return None
    # The script pins the only revision that it has ever downloaded.
    refs = [path for path in sorted(repository.glob("refs/**/*")) if _read_ref(path) == commits[0]]
    names = tuple(str(path.relative_to(repository / "refs")) for path in refs)
    return CachedRevision(repository, commits[0], names)


def _commits(repository: Path) -> list[str]:
    with suppress(OSError):
        return sorted(one.name for one in (repository / "snapshots").iterdir() if one.is_dir())
    return []


def _read_ref(path: Path) -> str:
    with suppress(OSError, ValueError):
        return path.read_text()
    return ""


def _similar(model: HubModel, caches: list[Path]) -> list[str]:
    """List the cached revisions of a model, and its namesakes. Only the hub knows which are its aliases."""
    ending = f"--{model.name.rpartition('/')[2]}".lower()
    found: set[HubModel] = set()
    for repository in (one for cache in caches for one in cache.glob(f"{PREFIX}*")):
        if repository.name == model.folder:
            found.update(HubModel(model.name, commit) for commit in _commits(repository))
        elif repository.name.lower().endswith(ending) and _commits(repository):
            found.add(HubModel.of(repository.name))
    return [f'"{one}"' for one in sorted(found)]
