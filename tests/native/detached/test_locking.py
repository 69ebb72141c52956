"""A detached job waits patiently for its wallet's money only in a group."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from noria.bindings.access import ChainAccessError
from noria.market.requester.lifecycle.patience import Patience
from noria.native.detached.funding import DetachedFunding


@pytest.mark.parametrize("is_group", [True, False])
async def test_a_silent_node_excuses_a_lack_of_progress_only_in_a_group(is_group):
    silence = AsyncMock(side_effect=ChainAccessError("no answer"))
    chain = Mock(access=Mock(is_group=is_group), fund=silence, head=silence)
    patience = Patience(chain, 120, print)
    lifecycle = Mock(chain=chain, escrow=Mock(patience=patience), roster=Mock(current=[]))
    locking = asyncio.create_task(DetachedFunding(lifecycle, 1, print, print)._lock(1))
    await asyncio.sleep(0)
    locking.cancel()
    await asyncio.gather(locking, return_exceptions=True)
    assert silence.called
    assert patience.is_waiting == is_group
