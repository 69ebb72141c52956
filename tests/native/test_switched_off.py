"""One message names the command that switches the native tier on."""

from unittest.mock import AsyncMock, Mock

import pytest

from noria.functions.capture.origins import CannotTravel
from noria.market.requester.assignment.connection import MinerRefused, NotReachable
from noria.market.requester.errors import NoMachine
from noria.native import thread
from noria.native.matchmaking import search
from noria.primitives.keys import PrivateKey

OFF = MinerRefused("no-native", "")
MINERS = [bytes([1] * 20), bytes([2] * 20)]


@pytest.mark.parametrize(
    ("answers", "remedy"),
    [
        ([OFF, OFF], "noria network up --native"),
        ([OFF, NotReachable("down")], "noria network up --native"),
        ([OFF, MinerRefused("not-member", "")], "admit"),
        ([NotReachable("down")] * 2, "admit"),
    ],
)
async def test_a_stranger_is_sent_to_a_founder_only_if_that_can_help(answers, remedy, monkeypatch):
    monkeypatch.setattr(thread, "read_members", AsyncMock(return_value=MINERS))
    monkeypatch.setattr(thread, "is_member", AsyncMock(return_value=False))
    monkeypatch.setattr(thread, "seek_admission", AsyncMock(return_value="admit"))
    connection = AsyncMock(ask=AsyncMock(side_effect=answers))
    monkeypatch.setattr(search, "Connection", lambda *_: connection)
    job = Mock(wallet=Mock(key=PrivateKey.generate()), _transport=Mock(peer_id="peer"))
    job._connected.access = AsyncMock(genesis_root=bytes(32))
    with pytest.raises(NoMachine, match=remedy):
        await thread.NativeJobThread._members(job)


def test_only_miners_that_run_no_native_calls_lead_to_the_command_that_allows_them():
    refusal = CannotTravel("cv2", "it has compiled code", "use another", "")
    switched_off = search.no_machine(dict.fromkeys(MINERS, search.NOT_NATIVE), 1)
    assert [str(each).count("`noria network up --native`") for each in (refusal, switched_off)] == [0, 1]
