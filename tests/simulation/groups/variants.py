"""Ways to break a group. Each invariant must catch one of them."""

from dataclasses import replace
from unittest.mock import AsyncMock

from noria.account.providers.light import folder
from noria.chain.validator import duties as validator_duties
from noria.consensus.rules import chain_rules
from noria.consensus.votes.absence import MinerAbsence
from noria.node.services.registry_duty import RegistryDuty


def time_replaces_voters() -> None:
    """As in release 0.6.0: after a day, each part of a group finalises alone."""
    validator_duties.consented = lambda view, finality, votes, *_, **__: votes


def nobody_wakes() -> None:
    """A member that has been away for a day stays inactive."""
    RegistryDuty.step = AsyncMock()


def nobody_is_a_witness() -> None:
    """A member that returns during a stall never dares to vote."""
    MinerAbsence.hear = lambda *_: None


def laptops_need_finality() -> None:
    """As in release 0.6.0: a light client treats a group like a public network."""
    folder.chain_rules = lambda *arguments: replace(chain_rules(*arguments), is_group=False)


def records_are_trusted() -> None:
    """A restored miner votes as if its record were complete."""
    MinerAbsence.may_hide_votes = lambda *_: False


def restores_are_restarts() -> None:
    """A restored miner needs no more witnesses than one that was only off."""
    MinerAbsence.rules_out_majority = lambda *_: True


def copies_pass_unnoticed() -> None:
    """As after the rollback of a whole disk, which the guide forbids while members are away."""
    validator_duties.notice_copy = lambda _: None


VARIANTS = {
    each.__name__: each
    for each in (
        time_replaces_voters,
        nobody_wakes,
        nobody_is_a_witness,
        laptops_need_finality,
        records_are_trusted,
        restores_are_restarts,
        copies_pass_unnoticed,
    )
}
