"""Compare each short cut of fork choice with the full rules."""

from noria.chain.head_selector import HeadSelector
from noria.consensus.fork_choice import final_checkpoint


async def inline(function):
    return function()


def at_once(coroutine):
    """Run a coroutine that never waits, so that the comparison changes no order of events."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return stop.value
    raise AssertionError("the full rules have waited")


def difference(selector, found, epoch, flagged, voted, before_slot=None):
    """Describe how a selector differs from one that has seen no block before, or return None."""
    tree = selector._tree
    fresh = type(selector)(selector._rules, tree, inline)
    fresh.voted = set(voted)
    # These two only keep it from logging the same warnings again.
    fresh.pardoned = selector.pardoned
    fresh._deserted = selector._deserted
    final = final_checkpoint(at_once(fresh.attended()), tree.final)
    head = at_once(fresh.choose(epoch, flagged, before_slot))
    expected = head.root, final, fresh.pardoned, fresh._deserted
    actual = found.root, tree.final, selector.pardoned, selector._deserted
    return None if actual == expected else f"in epoch {epoch}, {actual} instead of {expected}"


def compare_short_cuts(patch, report):
    """Call `report` with the `difference` of each short cut. `patch` is like `setattr`."""
    follow, known_before = HeadSelector.follow, HeadSelector._known_head_before

    async def checked_follow(selector, epoch, flagged):
        voted = set(selector.voted)
        if found := await follow(selector, epoch, flagged):
            report(difference(selector, found, epoch, flagged, voted))
        return found

    def checked_before(selector, epoch, flagged, slot):
        if found := known_before(selector, epoch, flagged, slot):
            report(difference(selector, found, epoch, flagged, selector.voted, slot))
        return found

    patch(HeadSelector, "follow", checked_follow)
    patch(HeadSelector, "_known_head_before", checked_before)
