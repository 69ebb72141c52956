"""A group's miner keeps the receipts of a lost job for a day of its own time."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from noria.market.miner.payment.settlement import GROUP_RETURN_SECONDS, Settler


async def test_syncing_days_of_the_winning_branch_deletes_no_receipt():
    clock = Mock(return_value=0)
    assignment = Mock(record=Mock(opened=0))
    settler = Mock(_gone=None, _is_group=True, _clock=clock, _finish=AsyncMock(), assignment=assignment)
    friday, monday = (SimpleNamespace(timestamp=days * GROUP_RETURN_SECONDS) for days in (0, 3))
    for head in (friday, monday):
        await Settler._handle_missing(settler, head)
    settler._finish.assert_not_awaited()
    clock.return_value = GROUP_RETURN_SECONDS
    await Settler._handle_missing(settler, monday)
    settler._finish.assert_awaited_once_with("gone")
