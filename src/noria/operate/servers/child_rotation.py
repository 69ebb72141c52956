"""Gives a decision about a child's next keepers to the node that runs on this machine."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.bindings.access import ChainAccess, ChainAccessError, ParentAccess
from noria.childchain.client.keepers.consent import read_roster, show_keepers
from noria.childchain.client.names import KnownChild
from noria.childchain.client.progress import Step
from noria.childchain.client.session import Report, final_child
from noria.childchain.hub.keepers import Roster
from noria.childchain.hub.views import read_committee
from noria.childchain.keepers.plans import APPROVAL_FILE, FAILURE_FILE, ORDER_FILE, RotationPlan, write_plan
from noria.childchain.replica.kept_blocks import SIGNED_FILE
from noria.operate.servers.child_folders import folder_of, has_role
from noria.primitives.addresses import checksum_address
from noria.primitives.disk.file_lock import is_held, try_lock
from noria.primitives.disk.files import delete_file
from noria.primitives.errors import BadArgument, OperationError

STORE_LOCK: Final = "chain/noria.lock"
"""The file that a running node's engine locks."""
POLL_SECONDS: Final = 0.25
ROTATION_SECONDS: Final = 180.0
"""Time for a commit in flight, the signatures and the rotation, if each transaction takes several blocks."""


async def approve(
    access: ParentAccess, child: KnownChild, roster: Roster, data_dir: Path | None, report: Report
) -> None:
    """Let this machine's keeper sign one rotation to `roster`, in place of any that was approved before."""
    plan = await _plan(access, child, roster, report)
    folder = folder_of(child, data_dir, "follower")
    if not has_role(child, folder, "follower") or not (folder / SIGNED_FILE).exists():
        raise OperationError(
            f"no keeper of {child.label} has run in {folder}: name its folder with --dir, or start "
            f"`noria child follow {child.reference} --keep` and wait until it listens"
        )
    write_plan(folder / APPROVAL_FILE, plan)


async def rotate(
    access: ParentAccess, child: KnownChild, roster: Roster, data_dir: Path | None, report: Report
) -> None:
    """Have this machine's operator replace the keepers, or raise `OperationError`. It is safe to repeat."""
    plan = await _plan(access, child, roster, report)
    if plan.committee.roster == roster:
        return
    folder = folder_of(child, data_dir, "operator")
    if not has_role(child, folder, "operator"):
        raise OperationError(
            f"the operator of {child.label} has not run in {folder}: use its machine, and name its folder "
            "with --dir"
        )
    if not is_held(folder / STORE_LOCK):
        raise OperationError(
            f"no node runs in {folder}, so nothing was sent: run `noria child start {child.reference}` "
            "there, and repeat this command"
        )
    report(Step("rotating", "the operator's running node must collect the signatures", ROTATION_SECONDS))
    (folder / FAILURE_FILE).unlink(missing_ok=True)
    write_plan(folder / ORDER_FILE, plan)
    try:
        with suppress(TimeoutError), (folder / ORDER_FILE).open("r+b") as order:
            async with asyncio.timeout(ROTATION_SECONDS):
                while not try_lock(order):  # The node may be testing the lock.
                    await asyncio.sleep(POLL_SECONDS)
                await _await_outcome(access, plan, folder / FAILURE_FILE)
                return
    finally:
        is_withdrawn = delete_file(folder / ORDER_FILE)
    if is_withdrawn:
        raise OperationError(
            f"no node has taken the order from {folder}, so nothing was sent: make sure that "
            f"`noria child start {child.reference}` runs there and commits, and repeat this command"
        )
    raise OperationError(
        "the main chain does not show the rotation, but it may still arrive: see the operator's log, and "
        "repeat this command"
    )


async def _plan(access: ParentAccess, child: KnownChild, roster: Roster, report: Report) -> RotationPlan:
    await final_child(access, child)
    committee = await read_committee(access, child.number)
    if committee is None:
        raise BadArgument(f"{child.label} has no keepers, and only a new child can get any")
    for address in committee.roster.addresses:
        if address not in roster.addresses:
            report(Step("leaves", checksum_address(address)))
    for address in roster.addresses:
        if address not in committee.roster.addresses:
            report(Step("joins", checksum_address(address)))
    plan = RotationPlan(committee, roster)
    for keeper in plan.moved:
        report(Step("moves", f"{checksum_address(keeper.address)} to {keeper.url}"))
    show_keepers(roster, report)
    return plan


async def _await_outcome(access: ChainAccess, plan: RotationPlan, failure: Path) -> None:
    while True:
        with suppress(ChainAccessError):  # The operator's node may have a better connection.
            if await read_roster(access, plan.committee.child) == plan.roster:
                return
        with suppress(FileNotFoundError):
            reason = failure.read_bytes().decode(errors="replace")
            raise OperationError(
                f"the rotation is not confirmed: {reason}. Mend that, and repeat this command"
            )
        await asyncio.sleep(POLL_SECONDS)
