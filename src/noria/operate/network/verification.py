"""Replays a node's stored chain, and counts what the replay has checked."""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from noria.node.storage.verify import NothingToVerify, Verified, verify_chain
from noria.operate.reports import Report

PROGRESS_SECONDS: Final = 2.0


@dataclass(slots=True)
class ReplayTotals:
    """The counts of what a replay of a stored chain has verified.

    Attributes
    ----------
    last
        The last block that was verified.
    blocks, certificates, paid
        All valid blocks, those with a certificate, and those that name paid work that nodes cannot repeat.
    runs, fuel
        The certificates that were re-executed, and their fuel.
    seconds
        The replay's duration.
    false_certificates
        The heights of the blocks whose certificates the replay has refuted.
    """

    last: Verified
    blocks: int = 0
    certificates: int = 0
    paid: int = 0
    runs: int = 0
    fuel: int = 0
    seconds: float = 0.0
    false_certificates: list[int] = field(default_factory=list)

    @property
    def grants(self) -> int:
        """The number of blocks that were won by grant."""
        return self.blocks - self.certificates - self.paid

    def add(self, found: Verified) -> None:
        """Count the next block."""
        self.last = found
        self.blocks += 1
        if found.block.certificate is not None:
            self.certificates += 1
        if found.block.paid_batch is not None:
            self.paid += 1
        if found.outcome is not None:
            self.runs += 1
            self.fuel += found.outcome.fuel
        if found.false_certificate:
            self.false_certificates.append(found.stored.height)


async def verify_stored(
    data_dir: Path, height: int | None, programs: list[Path], report: Report
) -> ReplayTotals:
    """Run `verify_chain` to its end. Without a `height`, warn of each false certificate on the way.

    Raises the errors of `verify_chain`, or `NothingToVerify` if the chain has no blocks.
    """
    begun = time.monotonic()
    last_report = begun
    totals: ReplayTotals | None = None
    async for found in verify_chain(data_dir, height=height, programs=programs):
        totals = totals or ReplayTotals(found)
        totals.add(found)
        if found.false_certificate and height is None:
            report("warning", found.false_certificate)
        if time.monotonic() - last_report > PROGRESS_SECONDS:
            last_report = time.monotonic()
            report("note", f"block {found.stored.height}, slot {found.stored.slot}")
    if totals is None:
        raise NothingToVerify(f"{data_dir} contains only the genesis block: there is nothing to verify yet")
    totals.seconds = time.monotonic() - begun
    return totals
