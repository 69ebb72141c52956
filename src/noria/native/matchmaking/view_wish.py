"""The options ``miners`` and ``labels`` of a view, which choose the machines of single calls."""

from __future__ import annotations

from noria.account.machines.choosing import InvalidMachines, listed_labels, listed_miners
from noria.client.job.thread import JobThread
from noria.market.requester.machine_names import machine_name
from noria.market.requester.machine_wish import MachineWish
from noria.primitives.types import Address


def view_wish(job: JobThread, former: MachineWish, miners: object, labels: object) -> MachineWish:
    """Return the wish of a view's calls, or raise `InvalidOption`. It stays within the executor's own."""
    wanted_labels = former.labels | listed_labels(labels)
    return job.wish_for(former.miners if miners is None else _miners_of(job, miners), wanted_labels)


def _miners_of(job: JobThread, given: object) -> tuple[Address, ...]:
    miners = job.bind(listed_miners(given))
    replicas = job.settings.choice.replicas
    # An empty list, which a script may have by mistake, must not mean any machine.
    if len(miners) < replicas:
        raise InvalidMachines(
            "miners", f"lists {len(miners)} machines, but each call needs {replicas}: list more"
        )
    for miner in miners:
        if job.settings.named and miner not in job.settings.named:
            raise InvalidMachines(
                "miners",
                f"lists {machine_name(miner)}, which is not among the executor's own miners: add it there",
            )
    return miners
