"""Which jobs may start on a miner without agents, whose units, models and native calls share one machine."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass

from noria.market.miner.assignment import Assignment
from noria.market.miner.model_offers import ModelOffers, OfferedModel
from noria.market.miner.native import NativeHost, NativeOrder


@dataclass(frozen=True, slots=True)
class MachineLoad:
    """A snapshot of what runs on a miner's machine, which decides what else may start.

    Its methods take a list of assignments in the order of their turns, and return a part of it in that order.

    Attributes
    ----------
    workers, in_pool
        The machine's cores, and the sandbox units that run or are about to.
    model_of, running_models
        Returns the model that an assignment runs, if any; and the model of each unit in the pool.
    """

    workers: int
    in_pool: int
    models: ModelOffers | None
    model_of: Callable[[Assignment], OfferedModel | None]
    running_models: Collection[OfferedModel]

    def with_memory(self, ready: list[Assignment]) -> list[Assignment]:
        """Hold back all models while the one whose turn it is lacks memory, so that it cannot starve."""
        first = next(filter(None, map(self.model_of, ready)), None)
        if first is None or self._fits_beside(0, first):
            return ready
        return [each for each in ready if self.model_of(each) is None]

    def with_cores(
        self, ready: list[Assignment], host: NativeHost, reserver: Assignment | None
    ) -> list[Assignment]:
        """Return the assignments whose next unit may start now, while native calls share the cores.

        A later turn must not take the cores for which an earlier one waits, or a large call would never
        start. The `reserver` has the reservation, and so keeps the cores even while it lacks GPUs.
        """
        chosen = self._next_for_cores([each for each in ready if not needs_no_cores(each)], host, reserver)
        return [each for each in ready if each is chosen or needs_no_cores(each)]

    def _next_for_cores(
        self, ready: list[Assignment], host: NativeHost, reserver: Assignment | None
    ) -> Assignment | None:
        load = host.load
        is_blocked = False
        are_gpus_promised = False
        for each in ready:
            if (call := each.next_call) is None:
                if self._fits_beside(host.reserved_bytes, self.model_of(each)):
                    return each if not load or load + self.in_pool < self.workers else None
            elif call.lacks_gpus or (call.gpus and are_gpus_promised):
                # This turn gets the next free GPUs, and leaves the cores to others until then.
                are_gpus_promised = True
                if each is not reserver:
                    continue
            elif not is_blocked and call.load() <= self.workers:
                return each if self.has_room(call, host) else None
            # Calls may block this turn for hours. No more start in turn, but the sandbox uses idle cores.
            is_blocked = True
        return None

    def has_room(self, call: NativeOrder, host: NativeHost) -> bool:
        """Return whether the calls, the sandbox's units and the models leave cores and memory for a call."""
        has_cores = call.load() + self.in_pool <= self.workers
        return has_cores and self._fits_beside(host.reserved_bytes + call.memory_bytes, None)

    def _fits_beside(self, reserved_bytes: int, model: OfferedModel | None) -> bool:
        """Return whether the running models, with `model` if given, fit beside the memory of native calls."""
        models = [*self.running_models, *filter(None, [model])]
        return self.models is None or not models or self.models.fit(models, reserved_bytes)


def lacks_gpus(assignment: Assignment) -> bool:
    """Return whether the next unit is a call whose GPUs other calls have."""
    return (call := assignment.next_call) is not None and call.lacks_gpus


def needs_no_cores(assignment: Assignment) -> bool:
    """Return whether the next unit runs in the enclave, or is a call that has started before."""
    call = assignment.next_call
    return assignment.keys is not None or (call is not None and call.is_known)
