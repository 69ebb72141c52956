"""Ways to break consensus. Each invariant must catch one of them."""

from noria.chain import consensus_chain, head_selector
from noria.chain.certificates.checker import CertificateChecker
from noria.chain.validator import leader_round
from noria.chain.validator.duties import ValidatorDuties
from noria.consensus.fork_choice import pardoned
from tests.simulation.cartel.genesis import EPOCH


def nothing_is_pardoned() -> None:
    """As in release 0.4.0: a late refutation leaves the honest miners unable to vote."""
    head_selector.pardoned = lambda *_: frozenset()
    no_stall_pardons_lies()


def no_stall_pardons_lies() -> None:
    """As without the fork `defences`: one slow lie can split each vote."""
    head_selector.pardoned_in_stall = lambda *_: frozenset()


def pardons_come_late() -> None:
    head_selector.pardoned = lambda blocks, final, epoch, *rest: pardoned(blocks, final, epoch - 2, *rest)


def pardons_come_early() -> None:
    head_selector.pardoned = lambda blocks, final, epoch, *rest: pardoned(blocks, final, epoch + 2, *rest)


def votes_count_only_in_blocks() -> None:
    """As in release 0.4.0: two branches can take turns."""
    consensus_chain.ConsensusChain.on_voted = lambda *_: None


def no_branch_is_deserted() -> None:
    """As in release 0.4.0: after a stall, a private branch can become final."""
    head_selector.deserted = lambda *_: frozenset()


def proposers_yield_to_early_blocks() -> None:
    """As in release 0.4.0."""
    propose = ValidatorDuties.propose

    async def propose_unless_preceded(duties, slot: int) -> None:
        if duties._chain.head.node.slot < slot:
            await propose(duties, slot)

    ValidatorDuties.propose = propose_unless_preceded


def nobody_leads() -> None:
    """As in release 0.4.0: a cartel can split every vote."""
    leader_round.STALLED_EPOCHS = 10**9


def no_view_is_merged() -> None:
    """Miners wait for the leader, but follow it only on their own head."""
    leader_round.may_follow = lambda *_: False


def nobody_checks() -> None:
    CertificateChecker.submit = lambda *_: None


def a_sibling_never_wins() -> None:
    head_after = head_selector.head_after
    head_selector.head_after = lambda blocks, head, new, *rest: (
        head if new.height == head.height else head_after(blocks, head, new, *rest)
    )


def the_head_is_final() -> None:
    # No block can compete with a final one.
    proposers_yield_to_early_blocks()

    def finalise_the_newest(blocks, current):
        newest = max(blocks.values(), key=lambda node: node.height)
        return type(current)(newest.slot // EPOCH, newest.root)

    head_selector.HeadSelector._current_choice = lambda *_: None
    consensus_chain.final_checkpoint = finalise_the_newest


VARIANTS = {
    each.__name__: each
    for each in (
        nothing_is_pardoned,
        no_stall_pardons_lies,
        pardons_come_late,
        pardons_come_early,
        votes_count_only_in_blocks,
        no_branch_is_deserted,
        proposers_yield_to_early_blocks,
        nobody_leads,
        no_view_is_merged,
        nobody_checks,
        a_sibling_never_wins,
        the_head_is_final,
    )
}
