"""The miner's interface to the host of native calls, and the admission of native jobs."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from noria.bindings.market.values import Job
from noria.market.messages import (
    NATIVE_DETAILS,
    NATIVE_PROGRAM,
    AskScript,
    Hello,
    NativeOffer,
    NativeUse,
    Refused,
    ScriptAnswer,
    Scripts,
    Shape,
    Unit,
)
from noria.market.miner.admission import Declined
from noria.primitives.types import Address
from noria.work.units.ids import BlobId, UnitId

if TYPE_CHECKING:
    from noria.market.miner.assignment import Assignment
    from noria.market.miner.scheduling.timeline import Stay
    from noria.market.miner.storage.uploads import UploadStore
    from noria.market.miner.units import FinishedUnit, OrderedUnit


@dataclass(frozen=True, slots=True)
class OrphanCall:
    """A call that still runs after its job has closed, so that a later job can take its result."""

    job: int
    requester: bytes
    cores: int
    begun_seconds: float


class NativeOrder(Protocol):
    """One order of a native call. All orders of a requester with the same unit id share one run."""

    @property
    def unit(self) -> UnitId:
        """The unit's id."""

    @property
    def input(self) -> BlobId:
        """The id of the unit's joined input."""

    @property
    def key(self) -> Hashable:
        """The name of its run."""

    @property
    def stay_seconds(self) -> float:
        """The call's time limit, and the usual time for its packages and files."""

    @property
    def may_be_evicted(self) -> bool:
        """Whether nobody but its client would notice if the call were stopped, and ran again."""

    @property
    def cores(self) -> int:
        """The cores that the call reserves."""

    @property
    def memory_bytes(self) -> int:
        """The memory that the call reserves."""

    @property
    def shape(self) -> Shape:
        """All that the call reserves."""

    @property
    def priced_cores(self) -> int:
        """The number of cores that cost as much as the call's cores and GPUs."""

    @property
    def gpus(self) -> int:
        """The GPUs that the call reserves."""

    @property
    def lacks_gpus(self) -> bool:
        """Whether other calls have the GPUs that this one needs."""

    @property
    def is_known(self) -> bool:
        """Whether the order needs no cores: the call runs already, has a kept result, or is a driver."""

    @property
    def is_paid(self) -> bool:
        """Whether a receipt of any job has charged for the finished run."""

    @property
    def is_waiting(self) -> bool:
        """Whether the started call waits for a machine of the cluster."""

    @property
    def ticket(self) -> str | None:
        """The ticket of the agent that has finished the run; None without one, or if the run is paid."""

    @property
    def note(self) -> str:
        """What the call waits for after its start; empty while it runs."""

    @property
    def software(self) -> Hashable | None:
        """What it shares with the calls that have the same installation; None if it needs none."""

    @property
    def is_installed(self) -> bool:
        """Whether the call's packages let it start. On a cluster they do, because an agent installs them."""

    @property
    def installation_problem(self) -> str:
        """Why its installation has failed; empty if it has not."""

    def install(self, unit: OrderedUnit) -> None:
        """Begin to install its packages, which reserves nothing. The host's `on_change` tells of the end."""

    def load(self) -> int:
        """Return `NativeHost.load` as it would be after the start of this call."""

    def start(self, unit: OrderedUnit) -> Future[FinishedUnit]:
        """Start the call, attach to it, or take its kept result."""

    def stop(self, *, may_be_resumed: bool) -> None:
        """Cancel the future of `start`. The call ends unless another order or a later job may want it."""

    def mark_paid(self) -> None:
        """Queue the journal's mark for `is_paid`. The caller queues the receipt before its next `await`."""


class NativeHost(Protocol):
    """Runs the calls of members and keeps their results. Use it from one event loop.

    Attributes
    ----------
    uploads
        The inputs and folders of native jobs, apart from those that strangers may send.
    on_change
        Called when cores or storage have become free, or an installation has ended.
    """

    uploads: UploadStore
    on_change: Callable[[], None]

    @property
    def load(self) -> int:
        """The cores that calls take from the sandbox, by reserving either the cores or their memory."""

    @property
    def is_preparing(self) -> bool:
        """Whether a call that has its cores still waits for its packages or its GPU."""

    @property
    def reserved_bytes(self) -> int:
        """The memory that the running calls reserve."""

    @property
    def whole(self) -> Shape:
        """What calls may have of the miner's own machine."""

    @property
    def free(self) -> Shape:
        """What the calls leave of the miner's own machine."""

    @property
    def use(self) -> NativeUse:
        """The memory and the GPUs of the miner's machines, and what the running calls reserve of them."""

    def weight(self, shape: Shape) -> int:
        """Return the cores that a call takes from others, by reserving either them or their memory."""

    def stays(self) -> dict[Hashable, Stay]:
        """Return the calls that have a part of the miner's own machine, by the names of their runs."""

    def evict(self, key: Hashable) -> None:
        """End a running call at no cost, so that its client orders it again."""

    def has_storage(self, account: Address) -> bool:
        """Return whether the kept results leave room for another call of an account."""

    async def check_member(self, account: Address) -> None:
        """Raise `Declined` (``not-member``) unless the miner serves an account, or `ChainAccessError`."""

    async def expel(self, accounts: Iterable[Address]) -> set[Address]:
        """End the calls of all known non-members, and return them. `accounts` have open jobs."""

    async def offer(self, account: Address, command: str, connect: tuple[str, ...] = ()) -> NativeOffer:
        """Return the offer for a member whose calls need these destinations, or raise `Declined`."""

    async def prepare(
        self, assignment: Assignment, unit: Unit, stored_input: BlobId | None = None
    ) -> NativeOrder | Refused:
        """Check and identify a unit whose input is stored and within the limits.

        A restored order brings the id of its input, so that a start need not hash thousands of inputs.
        """

    def script_offer(self) -> Scripts | None:
        """Return what the miner offers to drivers; None if it takes none."""

    def script_names(self) -> dict[int, str]:
        """Return the name of each living driver, by the number of its outer job."""

    async def answer_script(self, owner: Address, request: AskScript) -> ScriptAnswer:
        """Serve a request that the owner of drivers has signed, or raise `Declined`."""

    async def read_output(self, account: Address, unit: bytes, offset: int, size: int) -> bytes:
        """Return up to `size` bytes of a kept output, or raise `Declined`."""

    async def read_chunks(self, account: Address, unit: bytes, chunks: Sequence[bytes]) -> bytes:
        """Return the joined chunks of a kept result's files, or raise `Declined`."""

    def acknowledge(self, job: Job, units: Iterable[bytes]) -> None:
        """Let `sweep` delete results that their requester has saved."""

    def sweep(self, assignments: Sequence[Assignment]) -> None:
        """Delete the results that are due, given all active native assignments."""

    def set_waiting(self, is_waiting: bool, *, only_for_gpus: bool = False) -> None:
        """Record whether an ordered unit waits for cores. If so, calls without an order must give way."""

    def orphans(self) -> list[OrphanCall]:
        """Return the running calls that have no order."""

    def end_orphans(self, job: int) -> None:
        """End the calls that a job has left running."""

    def status(self) -> dict[str, object]:
        """Return the host's totals and activity for the RPC."""


def is_native(hello: Hello, job: Job) -> bool:
    """Return whether a job is native, or raise `Declined` (``wrong-terms``) if only some of its terms are."""
    has_program = hello.program == NATIVE_PROGRAM
    has_details = hello.details == NATIVE_DETAILS
    if has_program != has_details or (has_program and (job.public or not job.directed)):
        raise Declined(
            "wrong-terms", "a native job has the native program and details, names its miners and is private"
        )
    return has_program
