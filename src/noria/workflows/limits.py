"""Turns a job's threads and resources into the limits of a call that fits the machines.

A job never asks for more than a machine has, but its command sees the threads, memory and time that Snakemake
has given it. Parallel random numbers depend on the threads, so these must not depend on who is awake.

A miner may lie about its size. A call pays for cores and time, and only the rule's own numbers raise their
product. So a lie about memory costs most: it causes at most `REPEATS_MAX` repeats of a job.
"""

from __future__ import annotations

import inspect
import math
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from snakemake.api import DAGApi
from snakemake.common.tbdstring import TBDString
from snakemake.logging import logger
from snakemake.resources import Resources
from snakemake.utils import available_cpu_count
from snakemake.workflow import Workflow

from noria.client.errors import MemoryLimitReached
from noria.jail.protocol.calls import CORES_MAX, DEFAULT_SECONDS, FUEL_PER_CORE_SECOND
from noria.market.messages import NATIVE_FUEL_MAX
from noria.native.limits import MEMORY_BYTES_PER_CORE
from noria.native.matchmaking.sizes import MachineSize
from noria.primitives.formatting import count_of
from noria.primitives.times import format_duration
from noria.workflows.errors import RuleRefused

if TYPE_CHECKING:
    from noria.native.executor import NativeExecutor

RUNNER_BYTES: Final = 256 << 20
"""A jail's own processes count towards a call's memory, but a rule's ``mem_mb`` does not allow for them."""
GPU_RESOURCES: Final = ("gpu", "gpus", "nvidia_gpu")
REPEATS_MAX: Final = 6
"""So many doublings lead from 2 to 128 GiB a core. Each is paid, and a miner may only pretend the lack."""
CORE_SECONDS_MAX: Final = NATIVE_FUEL_MAX // FUEL_PER_CORE_SECOND
UNKNOWN_SIZE: Final = MachineSize(CORES_MAX, 2**53)
"""Without any offer, the call itself waits or says why no miner takes it."""
SHARED_CORES: Final = (
    "{rule} runs its {threads:,} threads on {cores}, since no machine that suits it has more. If its results "
    "do not depend on their number, --max-threads {count} saves memory and time"
)
LESS_MEMORY: Final = (
    "{rule} states {wanted:,} MB of memory, but gets the {size:,} MB of the largest machine. Its command "
    "still sees the stated mem_mb"
)
MORE_MEMORY: Final = (
    "{rule} has run out of {size:,} MB of memory, so its jobs now get twice as much, and more if they need "
    "it. State its mem_mb to avoid such repeats"
)
NO_MORE_MEMORY: Final = "{rule} has run out of {size:,} MB of memory, and no machine that suits it has more"
LESS_TIME: Final = "{rule} gets a time limit of {time} instead of {wanted}, {reason}"
OWN_CORES: Final = "noria: workflow.cores is {cores}, as on this machine. Pass --cores to change it"


@dataclass(frozen=True, slots=True)
class _Memory:
    """A job's memory, the most that it could get, and whether its rules state how much it needs."""

    given_bytes: int
    most_bytes: int
    is_stated: bool


class JobLimits:
    """Chooses the limits of a run's jobs. `warn_once` takes a topic and a notice."""

    def __init__(
        self, opened: Callable[[], NativeExecutor], warn_once: Callable[[str, str], None], *, is_local: bool
    ) -> None:
        self._opened = opened
        self._warn_once = warn_once
        self._is_local = is_local
        self._memory: dict[Any, _Memory] = {}
        self._repeats: dict[Any, int] = {}
        self._learned_bytes: dict[str, int] = {}
        """The least memory for the jobs of each rule that has run out of it."""

    def fit(self, job: Any) -> dict[str, Any]:
        """Return the options that limit a job's call, or raise `RuleRefused`."""
        layers = layers_of(job)
        sizes = self._opened()._machine_sizes() or [UNKNOWN_SIZE]
        gpus = _peak(layers, _gpus)
        sizes = [size for size in sizes if size.gpus >= gpus] or sizes
        machine = max(sizes, key=lambda size: self._merit(job, size))
        # The members of a group or pipe share the cores, if they have more threads than those.
        cores = min(max(_peak(layers, _threads), 1), machine.cores, job.dag.workflow._cores or CORES_MAX)
        for one in (one for one in members_of(job) if one.threads > cores):
            text = count_of(cores, "core")
            notice = SHARED_CORES.format(rule=one.name, threads=one.threads, cores=text, count=cores)
            self._warn_once(f"threads {one.name}", notice)
        return {
            "cores_per_call": cores,
            "memory": self._memory_bytes(job, cores, machine, max(size.memory_bytes for size in sizes)),
            "time_limit": self._seconds(job, cores, cores + gpus * machine.gpu_cores, machine),
            "gpus": gpus,
        }

    def widen(self, job: Any, error: BaseException) -> bool:
        """Return whether a failed job should run again, because `fit` now gives it more memory."""
        if not isinstance(error, MemoryLimitReached):
            return False
        memory = self._memory[job.jobid]
        size = memory.given_bytes >> 20
        if memory.given_bytes >= memory.most_bytes:
            self._warn_once(f"no more memory {job.name}", NO_MORE_MEMORY.format(rule=job.name, size=size))
            return False
        repeats = self._repeats.get(job.jobid, 0)
        if memory.is_stated or repeats >= REPEATS_MAX:
            return False
        self._repeats[job.jobid] = repeats + 1
        self._learned_bytes[job.name] = max(self._learned_bytes.get(job.name, 0), 2 * memory.given_bytes)
        self._warn_once(f"more memory {job.name}", MORE_MEMORY.format(rule=job.name, size=size))
        return True

    def _merit(self, job: Any, size: MachineSize) -> tuple[int, ...]:
        """Rank a machine for a job. Memory and time come first, because fewer cores only make it slower."""
        layers = layers_of(job)
        stated_bytes = _peak(layers, _stated_bytes)
        needed_bytes = max(stated_bytes and stated_bytes + RUNNER_BYTES, self._learned_bytes.get(job.name, 0))
        seconds = _stated_seconds(layers, CORES_MAX)
        return (
            min(needed_bytes, size.memory_bytes),
            min(seconds, size.seconds or seconds),
            min(_peak(layers, _threads), size.cores),
            size.memory_bytes,
        )

    def _memory_bytes(self, job: Any, cores: int, machine: MachineSize, most_bytes: int) -> int:
        layers = layers_of(job)
        is_stated = all(_stated_bytes(one) for layer in layers for one in layer)
        wanted_bytes = _peak(layers, _seen_bytes) + RUNNER_BYTES
        if not is_stated:
            # Threads that share a core need their memory all the same.
            default_bytes = max(cores, *map(_threads, members_of(job))) * MEMORY_BYTES_PER_CORE
            wanted_bytes = max(wanted_bytes, default_bytes, self._learned_bytes.get(job.name, 0))
        given_bytes = min(wanted_bytes, machine.memory_bytes)
        if (stated_bytes := _peak(layers, _stated_bytes)) > given_bytes:
            notice = LESS_MEMORY.format(rule=job.name, wanted=stated_bytes >> 20, size=given_bytes >> 20)
            self._warn_once(f"less memory {job.name}", notice)
        self._memory[job.jobid] = _Memory(given_bytes, most_bytes, is_stated)
        return given_bytes

    def _seconds(self, job: Any, cores: int, priced_cores: int, machine: MachineSize) -> int:
        layers = layers_of(job)
        longest = CORE_SECONDS_MAX // priced_cores
        # Only here is a long limit free. On a network, a call reserves its price, and a miner may take that.
        if self._is_local and not all(_number(one, "runtime") for layer in layers for one in layer):
            return longest
        wanted = _stated_seconds(layers, cores)
        bounds = {"the longest for a call of its size": longest}
        if machine.seconds:
            bounds["the longest that a machine allows"] = machine.seconds
        payable = self._opened()._payable_core_seconds() if wanted > DEFAULT_SECONDS else None
        if payable is not None and wanted * priced_cores > payable:
            # The other half of the money may lie in the caps of other miners.
            bounds["to fit the default budget: raise --noria-budget"] = max(
                payable // (2 * priced_cores), DEFAULT_SECONDS
            )
        reason = min(bounds, key=bounds.__getitem__)
        if wanted <= bounds[reason]:
            return wanted
        notice = LESS_TIME.format(
            rule=job.name, time=format_duration(bounds[reason]), wanted=format_duration(wanted), reason=reason
        )
        self._warn_once(f"time {job.name}", notice)
        return bounds[reason]


def layers_of(job: Any) -> list[list[Any]]:
    """Return the jobs of a group, or a single job alone. Those of a layer run at the same time."""
    return [list(layer) for layer in job.toposorted] if job.is_group() else [[job]]


def members_of(job: Any) -> list[Any]:
    """Return the jobs of a group in the order of their steps, or a single job alone."""
    return [one for layer in layers_of(job) for one in layer]


@cache
def accept_cores_or_jobs() -> None:
    """Let either of ``--cores`` and ``--jobs`` suffice, as in a local run. No executor exists so early."""
    stated_cores = Workflow.cores.fget
    execute = DAGApi.execute_workflow

    def cores(workflow: Any) -> int:
        return _own_cores() if workflow._cores is None else int(stated_cores(workflow))

    def execute_workflow(api: Any, executor: str = "local", *values: Any, **named: Any) -> Any:
        settings = api.workflow_api.resource_settings
        if executor == "noria" and settings.nodes is None:
            settings.nodes = settings.cores
            api.workflow_api._workflow.global_resources["_nodes"] = settings.cores
        return execute(api, executor, *values, **named)

    Workflow.cores = property(cores)
    DAGApi.execute_workflow = execute_workflow


@cache
def _own_cores() -> int:
    """Return what ``--cores all`` gives. A miner's number would let it choose what a job pays for."""
    cores = int(available_cpu_count())
    logger.warning(OWN_CORES.format(cores=cores))
    return cores


def _peak(layers: list[list[Any]], amount: Callable[[Any], int]) -> int:
    return max(sum(map(amount, layer)) for layer in layers)


def _threads(job: Any) -> int:
    return int(job.threads)


def _gpus(job: Any) -> int:
    return max(_number(job, name) for name in GPU_RESOURCES)


def _seen_bytes(job: Any) -> int:
    """Return the memory that a job's command may count on, even if that is only Snakemake's default."""
    return _number(job, "mem_mb") << 20


def _stated_bytes(job: Any) -> int:
    """Return the memory that the rule or the user has stated; 0 if only Snakemake's formula gives one."""
    # Any ``--default-resources`` adds that formula, of which only its function's closure keeps the text.
    function = inspect.unwrap(job.rule.resources.get("mem_mb")._evaluator)
    texts = inspect.getclosurevars(function).nonlocals if inspect.isfunction(function) else {}
    return 0 if texts.get("value") is Resources.DEFAULTS["full"]["mem"] else _seen_bytes(job)


def _stated_seconds(layers: list[list[Any]], cores: int) -> int:
    """Return the time for all layers. Members that cannot all have their `cores` take turns."""
    seconds = 0
    for layer in layers:
        turns = max(math.ceil(sum(min(_threads(job), cores) for job in layer) / cores), 1)
        seconds += turns * max(60 * _number(job, "runtime") or DEFAULT_SECONDS for job in layer)
    return seconds


def _number(job: Any, name: str) -> int:
    """Return a resource, or 0. Snakemake has rounded floats and converted units, but leaves other texts."""
    value = job.resources.get(name) or 0
    # It depends on a file that an earlier job of the same group makes.
    if isinstance(value, TBDString):
        return 0
    with suppress(TypeError, ValueError):
        if 0 <= float(value) < math.inf:
            return math.ceil(float(value))
    raise RuleRefused(f"its resource {name} must be a number of at least 0, not {value!r:.40}")
