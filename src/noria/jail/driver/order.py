"""The order that pays for a driver, as the miner's scheduler sees it."""

from __future__ import annotations

from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import Final

from noria._core import MachineFailure
from noria.jail.driver.supervisor import Driver
from noria.jail.protocol.outputs import pack_output
from noria.market.messages import NOT_MEMBER, REASON_CHARACTERS_MAX, Shape
from noria.market.miner.units import FinishedUnit, OrderedUnit
from noria.work.files.manifest import EMPTY_FOLDER
from noria.work.units.ids import BlobId, UnitId, blob_id
from noria.work.units.receipts import Status

_NO_SHARE: Final = Shape(0, 0)


@dataclass(slots=True, eq=False)
class DriverOrder:
    """The order of a driver; see `noria.market.miner.native.NativeOrder`.

    It takes no core and no turn, because the script mostly waits for calls that need both. Its memory leaves
    the machine's offer instead. Its receipt still charges for one core. A driver accepts only one number of
    one job, and a number gets only one receipt, so it is never paid twice.
    """

    driver: Driver
    unit: UnitId
    input: BlobId
    input_bytes: int
    future: Future[FinishedUnit] = field(default_factory=Future)
    _ordered: OrderedUnit | None = None

    cores: int = field(default=0, init=False)
    priced_cores: int = field(default=0, init=False)
    memory_bytes: int = field(default=0, init=False)
    gpus: int = field(default=0, init=False)
    shape: Shape = field(default=_NO_SHARE, init=False)
    stay_seconds: float = field(default=0.0, init=False)
    may_be_evicted: bool = field(default=False, init=False)
    lacks_gpus: bool = field(default=False, init=False)
    is_known: bool = field(default=True, init=False)
    """The host has had the driver since it accepted the order, so that no queue and no rest holds it back."""
    is_paid: bool = field(default=False, init=False)
    is_waiting: bool = field(default=False, init=False)
    ticket: str | None = field(default=None, init=False)
    software: None = field(default=None, init=False)
    is_installed: bool = field(default=True, init=False)
    installation_problem: str = field(default="", init=False)

    @property
    def key(self) -> Driver:
        """The name of its run."""
        return self.driver

    @property
    def note(self) -> str:
        """What the driver waits for."""
        return self.driver.note

    def load(self) -> int:
        """Return 0, so that the order always fits."""
        return 0

    def install(self, unit: OrderedUnit) -> None:
        """Do nothing. A driver has no cores to spare, so its jail installs its packages."""

    def start(self, unit: OrderedUnit) -> Future[FinishedUnit]:
        """Wait for the driver's end."""
        self._ordered = unit
        self.driver.attach(self, unit.files, self._answer)
        return self.future

    def stop(self, *, may_be_resumed: bool) -> None:
        """Withdraw the order. That ends the driver, unless the cause is a shutdown or a lost branch."""
        self.future.cancel()
        self.driver.orders.pop(self, None)
        if (unit := self._ordered) is None:
            return
        assignment = unit.assignment
        # A shutdown stops the units without cancelling them.
        if assignment.units.get(unit.number) is unit or not assignment.is_canonical:
            return
        failure = assignment.failures.get(unit.number)
        # The host judges the owner's membership itself, because a lost branch can take it away for a moment.
        if failure is not None and failure.reason == NOT_MEMBER:
            return
        self.driver.end((failure and failure.message) or "its order was cancelled", may_clean_up=False)

    def mark_paid(self) -> None:
        """Record that the driver is paid."""
        self.is_paid = True

    def _answer(self) -> None:
        if self.future.done():
            return
        stored = self.driver.stored
        reason = (stored.reason or f"exit code {stored.exit_code}")[:REASON_CHARACTERS_MAX]
        if not stored.milliseconds:
            self.future.set_exception(MachineFailure(f"the script has not run: {reason}"))
            return
        has_succeeded = stored.exit_code == 0 and not stored.reason
        output = pack_output(b"", EMPTY_FOLDER) if has_succeeded else reason.encode("ascii", "replace")
        milliseconds = min(stored.milliseconds, stored.call.seconds * 1000)
        finished = FinishedUnit(
            unit=self.unit,
            input=self.input,
            input_bytes=self.input_bytes,
            status=Status.OK if has_succeeded else Status.FAILED,
            fuel=stored.call.fuel(milliseconds),
            output_id=blob_id(output),
            output=output,
            output_bytes=len(output),
            log=b"",
            milliseconds=milliseconds,
        )
        self.future.set_result(finished)
