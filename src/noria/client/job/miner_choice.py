"""The option ``choose``: its default on each network, and the draw that each rule uses."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from noria.market.requester.lifecycle.tickets import DrawRules
from noria.market.requester.lifecycle.unlocking import CLOSE_BLOCKS_MAX

if TYPE_CHECKING:
    from noria.account.providers.rpc_access import ChainFacts
    from noria.client.job.settings import JobThreadSettings
    from noria.client.job.setup import Connected
    from noria.market.requester.job_config import JobConfig
    from noria.market.requester.scheduling.seating import Choice


def _choice_on(facts: ChainFacts, settings: JobThreadSettings, *, has_wages: bool) -> Choice:
    """Return a job's rule. The lot is the default on open networks, whose miners are strangers.

    Before the fork ``wages``, miners earn no credit for a job that names them, so the default stays ``best``.
    """
    if settings.choose is not None:
        return settings.choose
    is_open = facts.parameters.get("close_blocks", 0) > CLOSE_BLOCKS_MAX
    return "lot" if is_open and has_wages else "best"


async def with_choice(
    connected: Connected, config: JobConfig, settings: JobThreadSettings, *, has_wages: bool
) -> JobConfig:
    """Give a verified job its rule, and the terms of the client's draw if it needs one."""
    choose = _choice_on(connected.access.facts, settings, has_wages=has_wages)
    plan = config.plan
    is_lot = choose == "lot"
    if plan.named or not (is_lot or has_wages):
        return replace(config, choose=choose)
    # Discarding dear tickets favours a cheap cartel, which a requested confidence does not allow for.
    discards = is_lot and not settings.has_confidence
    rules = DrawRules(
        is_lot=is_lot,
        miners=plan.miners,
        replicas=plan.replicas,
        max_price=plan.max_price - await connected.royalty(plan.program, plan.developer),
        may_grow=config.may_grow,
        floor=await connected.floor_price() if discards else None,
    )
    return replace(config, choose=choose, draw=rules)
