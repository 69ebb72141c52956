"""The limits and retries of a `NativeExecutor`'s calls."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Iterable
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Final

import msgspec

from noria.client.files.output import expanded
from noria.client.files.outside import name_from, without_levels
from noria.jail.protocol.calls import (
    CHECKPOINT_PATH,
    CORES_MAX,
    DEFAULT_SECONDS,
    KEPT_PATHS_MAX,
    MEMORY_BYTES_MIN,
    SIGNALS,
    Call,
    check_env,
    pack_header,
)
from noria.market.messages import GPU_CORES_MAX, GPUS_MAX
from noria.primitives.errors import InvalidOption
from noria.primitives.sizes import BYTE_UNITS, quantity
from noria.primitives.times import duration_seconds
from noria.work.carried.lookup_guest import sent_name

MEMORY_BYTES_PER_CORE: Final = 2 << 30
GPU_CALL_BYTES_MIN: Final = 4 << 30
"""The least default memory of a call with GPUs. JAX needs over 2 GiB just to start on CUDA."""
SIGNAL_SECONDS: Final = 60
"""How long before the time limit a signal comes by default, as in Slurm."""


@dataclass(frozen=True, slots=True)
class NativeCallOptions:
    """The options of `NativeExecutor` that may differ between its calls, as the user has given them.

    `machine_bytes` bounds the default memory. `header` needs canonical entries in `connect`.
    """

    cores_per_call: int | None = None
    memory: str | int | None = None
    time_limit: str | float | None = None
    retries: int = 0
    checkpoint: str | os.PathLike[str] | None = None
    replicas: int | None = None
    machine_bytes: int | None = None
    gpus: int = 0
    gpu_memory: str | int | None = None
    gpu_price: int | None = None
    signal: str | None = None
    connect: tuple[str, ...] = ()
    keep_on_failure: tuple[str, ...] = ()
    conda: tuple[str, ...] = ()
    conda_variables: tuple[tuple[str, str], ...] = ()

    def keywords(self) -> dict[str, object]:
        """Return the keywords that give an executor these options, but not its job, machine and conda."""
        names = {each.name for each in fields(self)} - {
            "replicas",
            "machine_bytes",
            "conda",
            "conda_variables",
        }
        return {name: getattr(self, name) for name in names}

    def with_variables(self, env: tuple[tuple[str, str], ...]) -> Call:
        """Return the `header` with the variables of the conda environment and of `env`, which wins."""
        merged = tuple(sorted((dict(self.conda_variables) | dict(env)).items()))
        check_env(merged)
        names = tuple(sorted(dict(self.conda_variables).keys() - dict(env).keys()))
        return msgspec.structs.replace(self.header(), env=merged, conda_variables=names)

    def header(self) -> Call:
        """Return a header with the limits, checkpoint and destinations, or raise `ValueError`."""
        if type(self.retries) is not int or self.retries < 0:
            raise InvalidOption("retries", f"must be an integer of at least 0, not {self.retries!r:.40}")
        if self.connect and self.replicas not in (None, 1):
            raise InvalidOption(
                "connect", "needs one replica, because each would repeat the call's requests: remove replicas"
            )
        if self.keep_on_failure and self.replicas not in (None, 1):
            raise InvalidOption(
                "keep_on_failure", "needs one replica, because two would leave different files: remove one"
            )
        limits = limits_of(self.cores_per_call, self.memory, self.time_limit)
        size = limits.memory_bytes
        if self.memory is None and self.gpus:
            size = max(size, GPU_CALL_BYTES_MIN)
        if self.memory is None and self.machine_bytes is not None:
            size = min(size, self.machine_bytes)
        limits = self._with_signal(self._with_gpus(limits))
        return msgspec.structs.replace(
            limits,
            memory_bytes=size,
            checkpoint=self._checkpoint_name(),
            connect=self.connect,
            keep_on_failure=self.keep_on_failure,
            conda=self.conda,
        )

    def _with_gpus(self, limits: Call) -> Call:
        """Add the GPUs. Their price stays 0 if the offers are to decide it."""
        if type(self.gpus) is not int or not 0 <= self.gpus <= GPUS_MAX:
            raise InvalidOption("gpus", f"must be an integer from 0 to {GPUS_MAX}, not {self.gpus!r:.40}")
        memory = self.gpu_memory
        price = self.gpu_price
        for name, value in ("gpu_memory", memory), ("gpu_price", price):
            if value is not None and not self.gpus:
                raise InvalidOption(name, "needs a GPU: set gpus to 1, or remove it")
        size = quantity(memory, {"": 1, **BYTE_UNITS})
        if memory is not None and not MEMORY_BYTES_MIN <= size <= 2**53:
            raise InvalidOption("gpu_memory", f'must be a size such as "24 GB", not {memory!r:.40}')
        if price is not None and (type(price) is not int or not 1 <= price <= GPU_CORES_MAX):
            raise InvalidOption(
                "gpu_price", f"must be a number of cores from 1 to {GPU_CORES_MAX}, not {price!r:.40}"
            )
        return msgspec.structs.replace(
            limits, gpus=self.gpus, gpu_memory_bytes=int(size), gpu_cores=price or 0
        )

    def _with_signal(self, limits: Call) -> Call:
        if self.signal is None or self.signal == "":
            return limits
        name, at, time = self.signal.partition("@") if isinstance(self.signal, str) else ("", "", "")
        name = name.removeprefix("SIG")
        seconds = duration_seconds(time) if at else SIGNAL_SECONDS
        if name not in SIGNALS or not 0 < seconds <= 2**32:
            raise InvalidOption(
                "signal",
                f'must be one of {", ".join(SIGNALS)} and a time before the limit, such as "USR1@60" or '
                f'"TERM@5m", not {self.signal!r:.40}',
            )
        if math.ceil(seconds) >= limits.seconds:
            raise InvalidOption(
                "signal",
                f"would come {seconds:,g} s before a time limit of {limits.seconds:,} s: name a shorter time "
                "after the @, or raise time_limit",
            )
        return msgspec.structs.replace(limits, signal=name, signal_seconds=math.ceil(seconds))

    def _checkpoint_name(self) -> str:
        name = os.fspath(self.checkpoint) if isinstance(self.checkpoint, os.PathLike) else self.checkpoint
        if name is None or name == "":
            return ""
        if not isinstance(name, str) or not re.fullmatch(CHECKPOINT_PATH, name):
            raise InvalidOption(
                "checkpoint",
                'must be a plain path below the working folder, such as "state.pt", "out/state.pt" or '
                f'"run/", not {name!r:.60}',
            )
        if self.replicas not in (None, 1):
            raise InvalidOption("checkpoint", "needs one replica, because two would stop at different points")
        return name


def kept_paths(given: Iterable[str | os.PathLike[str]] | None) -> tuple[str, ...]:
    """Return the normal form of the option ``keep_on_failure``, or raise `InvalidOption`."""
    names = [given] if isinstance(given, str | os.PathLike) else () if given is None else given
    paths = set()
    for name in names if isinstance(names, Iterable) else [names]:
        text = os.fspath(name) if isinstance(name, os.PathLike) else name
        is_text = isinstance(text, str) and text != "" and text.isprintable() and "*" not in text
        path = name_from(Path.cwd(), expanded(text)) if is_text else ""
        if not path or not without_levels(f"{path}/"):
            raise InvalidOption(
                "keep_on_failure",
                'must list files or folders, such as ["logs/"] or ["."], without patterns or folders above '
                f"the current one, not {name!r:.60}",
            )
        paths.add(sent_name(path))
    if len(paths) > KEPT_PATHS_MAX:
        raise InvalidOption("keep_on_failure", f"has at most {KEPT_PATHS_MAX} paths: name their folder")
    return tuple(sorted(paths))


def limits_of(cores: int | None, memory: str | int | None, time_limit: str | float | None) -> Call:
    """Return a header with only the limits, or raise `ValueError`. None selects a default."""
    cores = 1 if cores is None else cores
    if type(cores) is not int or not 1 <= cores <= CORES_MAX:
        raise InvalidOption("cores_per_call", f"must be an integer from 1 to {CORES_MAX}, not {cores!r:.40}")
    size = cores * MEMORY_BYTES_PER_CORE if memory is None else quantity(memory, {"": 1, **BYTE_UNITS})
    if not MEMORY_BYTES_MIN <= size <= 2**53:
        raise InvalidOption(
            "memory", f'must be a size of at least 64 MiB, such as "16 GiB", not {memory!r:.40}'
        )
    seconds = DEFAULT_SECONDS if time_limit is None else duration_seconds(time_limit)
    if not 0 < seconds <= 2**32:
        raise InvalidOption(
            "time_limit", f'must be a time such as "90s", "30m", "6h" or "2d", not {time_limit!r:.40}'
        )
    pack_header(Call(cores, int(size), math.ceil(seconds), b"", ("true",)))
    return Call(cores, int(size), math.ceil(seconds), b"")
