"""Machines say why calls wait, and machines of the previous release are not asked."""

from unittest.mock import Mock

import msgspec
import pytest
from msgspec.structs import replace

from noria.account.machines.asking import ask_activity
from noria.market.messages import (
    AskActivity,
    AskDetails,
    NativeUse,
    WaitGroup,
    activity_digest,
    encode_message,
)
from tests.market.miner.conftest import modules, pinned, pool  # noqa: F401
from tests.market.miner.fake_chain import BOSS, ROOT
from tests.native import miner_world
from tests.native.miner_world import GIB, call

world = miner_world.world
MEMBER = BOSS.sign(activity_digest(ROOT, "boss"))


async def test_only_a_request_for_details_gets_fields_that_the_previous_release_refuses(world):
    boss = await world.hire()
    await boss.order(call(boss, 0, cores=2, memory_bytes=GIB), call(boss, 1))
    plain = msgspec.msgpack.decode(encode_message(await world.miner.ask(AskActivity(MEMBER))))
    assert plain.keys() == {"type", "machine", "cores", "rest", "undelivered", "jobs", "names"}
    assert plain["jobs"][0].keys() == {"job", "account", "is_native", "running", "waiting"}
    detailed = await world.miner.ask(AskDetails(MEMBER))
    assert (detailed.labels, detailed.native) == ((), NativeUse(2 * GIB, GIB, 0, 0))
    waits = [replace(each, latest=None, bound=None) for each in detailed.jobs[0].waits]
    assert waits == [WaitGroup("cores", 1, None)]


@pytest.mark.parametrize(
    ("agent", "kinds"),
    [
        ("noria/v0.7.0.dev0/linux", [AskActivity]),
        ("", [AskActivity]),
        ("noria/v0.8.0/linux", [AskActivity, AskDetails]),
    ],
)
async def test_details_are_asked_only_of_a_machine_that_is_known_to_have_them(agent, kinds):
    asked = []

    async def ask(request, kind, timeout_seconds):
        asked.append(type(request))
        connection.agent = agent
        return request

    connection = Mock(agent="", ask=ask)
    assert type(await ask_activity(connection, MEMBER, 1)) is kinds[-1]
    assert asked == kinds
