"""Find weights and code in PyTorch's hub cache, which torchvision and `torch.hub` fill.

Its *hub folder* holds::

    checkpoints/FILE      weights, under the last part of their URL
    OWNER_NAME_REF/       a repository's code, from `torch.hub.load`
    trusted_list          the repositories that the user has agreed to download
"""

from __future__ import annotations

import os
import re
import sys
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final, NamedTuple

from noria.client.files.errors import refusal

TORCH_SCHEME: Final = "torch://"
TORCH_HOME: Final = "torch"
"""The place of PyTorch's cache among the sent models."""
CHECKPOINTS: Final = "checkpoints"
TRUSTED_LIST: Final = "trusted_list"
SHOWN_MAX: Final = 5


class TorchModel(NamedTuple):
    """The name of a file of weights or of a repository in the hub folder, or a pattern for such names."""

    name: str

    @classmethod
    def parse(cls, text: str) -> TorchModel:
        """Read an entry of ``files=``, or raise `ValueError`."""
        name = text.removeprefix(TORCH_SCHEME)
        if not re.fullmatch(r"[^./\0][^/\0]*", name):
            raise ValueError(
                f"files= names {text!r}, which is not a name in PyTorch's cache: write one such as "
                f"{TORCH_SCHEME}resnet18-f37072fd.pth, or a pattern such as {TORCH_SCHEME}resnet18-*"
            )
        return cls(name)

    def find(self, hub: Path) -> list[Path]:
        """Return the matching weights and repositories, or raise `CannotTravel` if there are none."""
        cached = _entries(hub)
        if found := [path for path in cached if path.name == self.name or fnmatchcase(path.name, self.name)]:
            return found
        remedy = "load the model once on this machine"
        # Names that begin with the given one come first, because users leave out the hash.
        names = sorted((path.name for path in cached), key=lambda name: not name.startswith(self.name))
        if names:
            remedy += ", or name one such as " + ", ".join(
                f'"{TorchModel(one)}"' for one in names[:SHOWN_MAX]
            )
        raise refusal(str(self), f"PyTorch's cache {str(hub)!r} has no such name", remedy)

    def __str__(self) -> str:
        return TORCH_SCHEME + self.name


def hub_folder() -> Path:
    """Return what `torch.hub.get_dir` would, with its links resolved."""
    home = os.environ.get("TORCH_HOME") or f"{os.environ.get('XDG_CACHE_HOME') or '~/.cache'}/torch"
    chosen = getattr(sys.modules.get("torch.hub"), "_hub_dir", None)
    return Path(os.path.realpath(os.path.expanduser(chosen or f"{home}/hub")))  # noqa: PTH111 - it never raises


def is_in_torch_cache(real: Path) -> bool:
    """Return whether a resolved path is the hub folder, its parent or a part of it."""
    hub = hub_folder()
    return real == hub.parent or real.is_relative_to(hub)


def _entries(hub: Path) -> list[Path]:
    """List the finished downloads."""
    weights = [
        path for path in hub.glob(f"{CHECKPOINTS}/[!.]*") if path.is_file() and path.suffix != ".partial"
    ]
    repositories = [path for path in hub.glob("[!.]*") if (path / "hubconf.py").is_file()]
    return sorted([*weights, *repositories])
