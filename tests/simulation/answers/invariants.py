"""The promises of the gateway's reference. The numbers are the manual's, and deliberately not the code's."""

import math
from dataclasses import dataclass, field

from noria.inference.gateway.completion import Completion
from noria.inference.gateway.errors import ApiError
from tests.simulation.answers.miners import FALSE, FakeMiner
from tests.simulation.answers.stage import Stage
from tests.simulation.answers.steps import Serve
from tests.simulation.kernel.world import World

FALSE_ALARM_CHANCE = 1e-9
"""For one story, so that a million seeds have a false alarm with a chance of 0.1 %."""
WEAKER_BY = (1.5, 2, 4, 8)
"""The factors by which a faulty gateway might catch fewer lies."""


def catch_chance(options: Serve) -> float:
    """Return the least chance that the gateway catches a lie."""
    accomplices = (options.members - 1) / (options.miners - 1) if options.checker == "miner" else 0
    return (0.05 if options.check == "sample" else 1) * (1 - 0.9 * accomplices)


def exceeds_bound(passed: int, liars: int, chance: float) -> bool:
    """Return whether so many lies cannot have passed, if each is caught with `chance` and that ends its liar.

    The likelihood ratio of a smaller chance is a supermartingale, whatever the cartel does, and so is the
    mean of several. By Ville's inequality, it ever reaches 1/x with a chance of at most x. Counting every
    liar as caught only lowers it.
    """
    if chance == 1:
        return passed > 0
    log_ratio = max(
        passed * math.log((1 - chance / factor) / (1 - chance)) - liars * math.log(factor)
        for factor in WEAKER_BY
    )
    return log_ratio >= math.log(len(WEAKER_BY) / FALSE_ALARM_CHANCE)


@dataclass
class Tally:
    """What the gateways of one story have done. `passed` has each wrong answer's salt and last miner."""

    world: World
    requests: int = 0
    liars: int = 0
    passed: set[tuple[bytes, bytes]] = field(default_factory=set)

    def on_ban(self, miner: FakeMiner, reason: str) -> None:
        self.world.require(miner.habits is not None, "no honest miner is banned", reason)

    def on_reply(self, stage: Stage, completion: Completion, error: ApiError | None) -> None:
        require = self.world.require
        if error is not None:
            excused = "check_unavailable" if stage.is_machine_broken else "invalid_answer"
            require(error.code == excused, "each request gets an answer", error)
            return
        is_wrong = FALSE in completion.answer.tokens
        if stage.is_machine_broken:
            # No miner's first answer can pass its local run, and the bounds do not apply to unchecked ones.
            require(not (is_wrong and completion.is_checked), "a check that cannot run confirms nothing")
            return
        is_whole = completion.signed is not None and len(completion.contributions) == 1
        require(is_whole or completion.is_checked, "an answer without its miners' receipts is checked")
        if is_wrong:
            self.passed.add((completion.answer.request.salt, completion.contributions[-1].miner))

    def on_stop(self, stage: Stage) -> None:
        for miner in stage.miners:
            self.liars += miner.has_lied
            fates = [(salt, miner.address) in self.passed for salt in miner.signed_lies]
            self.world.require(fates == sorted(fates, reverse=True), "no lie passes after one that is caught")
        chance = catch_chance(stage.options)
        self.world.require(
            not exceeds_bound(len(self.passed), self.liars, chance),
            "wrong answers stay within the bound",
            f"{self.liars} liars have passed {len(self.passed)}, at a promised catch rate of {chance:.3f}",
        )
