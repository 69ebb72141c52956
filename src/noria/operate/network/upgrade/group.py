"""Changes the forks of a group's member, in agreement with the other members."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.upgrades import missing_forks, upgrades_of
from noria.node.group.messages import PEERS_MAX
from noria.node.storage.stored_chain import StoredChain
from noria.operate.miner.folder import NODE, MineFolder, SavedNetwork, saved_settings
from noria.operate.network.group import process
from noria.operate.network.group.folder import Member, has_chain, running_pid, save_member
from noria.operate.network.group.public import NO_MEMBER_UPGRADES, refuse_if_public
from noria.operate.network.stopping import BeforeStop, at_once
from noria.operate.network.upgrade.choosing import (
    ScheduleChange,
    agreed,
    report_outcome,
    with_time,
    without_coming,
)
from noria.operate.network.upgrade.members import Answer, ask_members
from noria.operate.network.upgrade.stored import ConfirmResync, one_at_a_time
from noria.operate.reports import Report
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.formatting import count_of
from noria.primitives.times import DAY_SECONDS, format_iso_time

HALTED_SECONDS: Final = 3_600
"""Time without a block after which the forks need not wait for a day."""
HALTED_LEAD_SECONDS: Final = 600


def upgrade_member(
    folder: Path,
    member: Member,
    seconds: int | None,
    report: Report,
    confirm_resync: ConfirmResync,
    *,
    cancel: bool = False,
    before_stop: BeforeStop = at_once,
) -> ScheduleChange:
    """Change a member's schedule and leave its node running. `seconds` is the value of ``--at``."""
    refuse_if_public(member, NO_MEMBER_UPGRADES)
    if not has_chain(folder):
        raise OperationError(f"{member.name} has not started here yet: finish `create` or `join` first")

    def plan(chain: StoredChain) -> tuple[Sequence[Answer], ChainSpec]:
        report("waiting", "asking the other members for their forks")
        url = None if running_pid(folder) is None else member.url
        answers = asyncio.run(ask_members(chain, saved_settings(folder).bootstrap, url))
        if cancel:
            return answers, without_coming(chain.spec, chain.newest_seconds)
        return answers, _choose(chain, answers, seconds)

    with one_at_a_time(folder):
        chain = StoredChain(folder / NODE)
        if not missing_forks(chain.spec) and not upgrades_of(chain.spec):
            report_outcome(chain.spec, chain.spec, report, cancel=cancel)
            if not cancel:
                process.stop_if_outdated(folder, member, report, before_stop)
                if running_pid(folder) is None:
                    process.start(folder, member, report)
            return ScheduleChange(chain.spec, chain.spec)
        answers, wanted = plan(chain)
        if wanted != chain.spec and process.prepare_stop(folder, before_stop):
            # Hours may have passed, in which the chain has grown and another member may have chosen a time.
            chain = StoredChain(folder / NODE)
            answers, wanted = plan(chain)
        if wanted != chain.spec:
            member = _store(folder, member, chain, wanted, answers, report, confirm_resync, before_stop)
        report_outcome(chain.spec, wanted, report, cancel=cancel)
        _report_others(wanted, answers, report, cancel=cancel)
        if not cancel:
            process.stop_if_outdated(folder, member, report, before_stop)
        process.start(folder, member, report)
    return ScheduleChange(chain.spec, wanted)


def default_seconds(newest_seconds: int, now_seconds: float) -> int:
    """Return the time of the forks if nobody names one: a whole minute, sooner on a halted chain."""
    lead = HALTED_LEAD_SECONDS if now_seconds - newest_seconds >= HALTED_SECONDS else DAY_SECONDS
    return 60 * math.ceil((now_seconds + lead) / 60)


def _choose(chain: StoredChain, answers: Sequence[Answer], seconds: int | None) -> ChainSpec:
    others = {answer.name: answer.spec for answer in answers if answer.spec is not None}
    if seconds is not None:
        return with_time(chain.spec, chain.newest_seconds, others, seconds)
    for answer in answers:
        if answer.is_unreadable:
            raise OperationError(f"{answer.name} {answer.problem}: install the same version of Noria on both")
    newest = max([chain.newest_seconds, *(answer.head_seconds for answer in answers)])
    return agreed(chain.spec, others, default_seconds(newest, time.time()))


def _store(
    folder: Path,
    member: Member,
    chain: StoredChain,
    wanted: ChainSpec,
    answers: Sequence[Answer],
    report: Report,
    confirm_resync: ConfirmResync,
    before_stop: BeforeStop,
) -> Member:
    """Stop the node and store the schedule. After a refusal, a node that ran runs again."""
    sources = [answer for answer in answers if answer.spec == wanted]

    @cache
    def confirm() -> None:
        # Without another member that has the new chain, these blocks could be the only copy of the group's.
        if not sources or len(wanted.forks) < len(chain.spec.forks):
            raise BadArgument(
                f"{chain.obstacle(wanted)}, and no member that answers has this schedule: start a member that"
                " has it, or pass a later time with --at"
            )
        share = f"{len(sources)} of {count_of(len(answers), 'other member')}"
        confirm_resync(f"{chain.obstacle(wanted)}, and the new schedule is on {share}")

    def prepare_resync() -> None:
        nonlocal member
        confirm()
        # An empty node takes its checkpoint from its bootstrap peers, and the one that it joined with is old.
        peers = [*(source.address for source in sources if source.address), *home.settings().bootstrap]
        home.remember(SavedNetwork(wanted.name, list(dict.fromkeys(peers))[:PEERS_MAX]))
        save_member(folder, member := replace(member, checkpoint=""))

    if chain.is_late_for(wanted):
        confirm()
    # The miner's rest may have ended during the questions, so it may have started calls.
    process.prepare_stop(folder, before_stop)
    was_running = running_pid(folder) is not None
    report("waiting", "stopping this machine's node")
    process.stop(folder)
    try:
        with MineFolder(folder) as home:
            if chain.store(wanted, prepare_resync):
                report("info", "This machine's blocks and states are deleted. Its node now syncs again.")
    except Exception:
        if was_running:
            process.start(folder, member, report)
        raise
    return member


def _report_others(wanted: ChainSpec, answers: Sequence[Answer], report: Report, *, cancel: bool) -> None:
    lacking = [answer for answer in answers if answer.spec != wanted]
    for answer in lacking:
        has_more = answer.spec is not None and len(answer.spec.forks) >= len(wanted.forks)
        report(
            "warning",
            f"{answer.name} {answer.problem or ('has another schedule' if has_more else 'lacks the forks')}",
        )
    if lacking:
        option = "--cancel" if cancel else f"--at {format_iso_time(wanted.forks[-1][1])}"
        step = "On these members" if cancel else "On these members, install this version of Noria and"
        report("block", f"{step} run:\n\n    noria network upgrade {option}\n")
    elif answers:
        report("info", "All other members have the same schedule.")
