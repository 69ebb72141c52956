"""Ways to break the gateway's checks. Each takes one defence out, and an invariant must catch it."""

import random
from collections import Counter

from noria.inference.gateway.checks import Checker
from noria.inference.gateway.completion import Completion
from noria.inference.streaming.job import StreamingJob


def _draw_by(rank) -> None:
    def draw(job, fuel, exclude):
        usable = [each for each in job._candidates(fuel, exclude) if each.is_usable]
        random.shuffle(usable)
        return min(usable, key=rank).claimant.miner if usable else None

    StreamingJob.draw = draw


def the_least_busy_miner_checks() -> None:
    _draw_by(lambda assignment: assignment.rank)


def unavailable_miners_lose_their_lots() -> None:
    _draw_by(lambda _: 0)


def a_silent_checker_is_replaced() -> None:
    ask_miner = Checker._ask_miner

    async def insist(checker, inquiry) -> None:
        for _ in range(8):
            if not inquiry.opinions:
                await ask_miner(checker, inquiry)

    Checker._ask_miner = insist


def answers_overtake_a_check() -> None:
    may_skip = Checker.may_skip

    async def hurry(checker, miner) -> bool:
        checker._latest.clear()
        return await may_skip(checker, miner)

    Checker.may_skip = hurry


def a_continued_answer_is_only_sampled() -> None:
    async def needs_check(completion) -> bool:
        if not completion.contributions:
            return False
        miner = completion.contributions[-1].miner
        return completion.signed is None or not await completion._checker.may_skip(miner)

    Completion._needs_check = needs_check


def a_failed_repeat_passes() -> None:
    judge_locally = Checker._judge_locally

    async def believe(checker, inquiry) -> bool | None:
        is_valid = await judge_locally(checker, inquiry)
        return True if is_valid is None and inquiry.opinions and not inquiry.is_disputed else is_valid

    Checker._judge_locally = believe


def two_miners_ban_a_third() -> None:
    judge_locally = Checker._judge_locally

    async def vote(checker, inquiry) -> bool | None:
        is_valid = await judge_locally(checker, inquiry)
        if is_valid is None and inquiry.is_disputed:
            await checker._ask_miner(inquiry)
            if 2 in Counter(inquiry.opinions.values()).values():
                checker._job.ban(inquiry.contributions[-1].miner, "two other miners say so")
        return is_valid

    Checker._judge_locally = vote


VARIANTS = {
    variant.__name__: variant
    for variant in (
        the_least_busy_miner_checks,
        unavailable_miners_lose_their_lots,
        a_silent_checker_is_replaced,
        answers_overtake_a_check,
        a_continued_answer_is_only_sampled,
        a_failed_repeat_passes,
        two_miners_ban_a_third,
    )
}
