"""What a machine gives to native calls, and where their packages come from."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.gpus.devices import Gpu
from noria.market.messages import GPU_CORES

if TYPE_CHECKING:
    from noria.jail.packages.cache import WheelCache


@dataclass(frozen=True, slots=True)
class MachineSettings:
    """What a machine gives to native calls.

    Attributes
    ----------
    folder
        Holds the scratch space and the calls' files. One process owns it.
    paths
        More folders that calls may read. Their ``bin``, or else they themselves, join ``PATH``.
    pythons
        Interpreters beside that of this process.
    hidden
        The miner's keys. No folder that calls may read can contain one.
    gpus, gpu_cores
        The GPUs that calls may get, and the number of cores whose price each costs.
    niceness
        What calls add to the niceness of this process.
    reserve_bytes
        What must stay free on the disk; None for a miner's 2 GiB.
    connections
        The destinations that calls may list, and the way there.
    trusts_calls
        Whether the calls are the owner's, so that they may list any destination. The pins still apply.
    conda_channels
        The URL of each channel from which calls may bring conda packages. A URL may hold a token.
    """

    folder: Path
    cores: int
    memory_bytes: int
    storage_bytes: int
    paths: tuple[Path, ...] = ()
    pythons: tuple[Path, ...] = ()
    hidden: tuple[Path, ...] = ()
    gpus: tuple[Gpu, ...] = ()
    gpu_cores: int = GPU_CORES
    niceness: int = 10
    reserve_bytes: int | None = None
    connections: ConnectionPolicy = field(default_factory=ConnectionPolicy)
    trusts_calls: bool = False
    conda_channels: Mapping[str, str] = field(default_factory=dict, repr=False)


class Installer(Protocol):
    """Provides the packages of Python calls, from the disk that holds its `folder`.

    Conda environments share its `cache`.
    """

    folder: Path
    cache: WheelCache

    def use(
        self,
        python: Path,
        requirements: Sequence[str],
        stop: threading.Event,
        on_note: Callable[[str], None],
        builds: Mapping[str, str] | None = None,
    ) -> AbstractContextManager[Path]:
        """Return a folder for ``sys.path``, which stays until the context ends."""
