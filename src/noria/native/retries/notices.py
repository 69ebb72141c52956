"""The warnings about what a call may have lost between its attempts. A miner's log chooses them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from noria.jail.protocol.calls import Call
from noria.jail.protocol.notes import DROPPED
from noria.jail.salvage.leftovers import LISTED_MAX
from noria.native.reports import CallReport

IN_PLACE_NOTICE: Final = (
    "{name} wrote its checkpoint {checkpoint!r} in place. If it does so in several steps, the next attempt "
    "may get only some of them: save under another name, and then rename the file"
)


def result_notices(name: str, call: Call, report: CallReport) -> Iterator[tuple[str, str]]:
    """Yield the topics and texts of the warnings about a result. `report` covers the earlier attempts."""
    if not call.checkpoint:
        return
    # The stored logs of releases up to 0.8.0 also have a row without a name.
    if dropped := [repr(miss.name) for miss in report.missed(DROPPED) if miss.name]:
        listed = ", ".join(dropped[:LISTED_MAX])
        if len(dropped) >= LISTED_MAX:
            listed += " and maybe more"
        remedy = 'write all files into one folder, and name it as in checkpoint="run/"'
        message = f"an earlier attempt of {name} wrote {listed}, but only its checkpoint was kept: {remedy}"
        yield DROPPED, message
    if report.is_signalled:
        message = (
            f"{name} got its signal and then ended without an error, so it counts as finished. To go on in "
            "another attempt, it must raise an exception or exit with a code other than 0"
        )
        yield call.signal, message
