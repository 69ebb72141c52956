"""Real hosts on a chain of strangers."""

import asyncio
from dataclasses import replace

import pytest

from noria.execution.spec.forks import REPAIRS
from noria.execution.spec.upgrades import has_strangers
from noria.hosting import messages as wire
from noria.hosting.host import events
from noria.hosting.host.events import Timing
from noria.hosting.host.replica import _seats
from tests.childchain.parent import parent_spec
from tests.hosting.chain import BEFORE_REPAIRS
from tests.hosting.cluster import hosting_cluster
from tests.hosting.list_app import GET, HEAD, list_app, post


def test_only_a_public_chain_has_strangers_and_only_from_the_fork_on():
    start = parent_spec().timestamp + 100
    forks = (*BEFORE_REPAIRS, (REPAIRS, start))
    public = parent_spec(forks=forks, extra_data=b"")

    assert [has_strangers(public, time) for time in (start - 1, start)] == [False, True]
    assert not has_strangers(replace(public, forks=forks[:-1]), start)
    for kind in (b"noria-group", b"noria-devnet", b"noria-dev"):
        assert not has_strangers(replace(public, extra_data=kind), start)


@pytest.mark.soak
async def test_members_turn_writes_away_until_the_change_is_final(tmp_path):
    async with hosting_cluster(tmp_path, 3, Timing(silence=10), extra_data=b"") as cluster:
        chain, (first, second, third) = cluster.chain, await cluster.open()
        await cluster.install(*list_app())
        await cluster.visit(first, post(1))
        assert not _seats(replace(await chain.app(), allowed=[first, second, third]), True).is_wary
        chain.finality_lag = 10**6
        await cluster.stop(third)
        await cluster.until(lambda: all(cluster.replica(host).app.term.number for host in (first, second)))

        assert (await cluster.visit(second, post(2))).status == 503
        read = await cluster.visit(second, GET)
        assert (read.data, read.is_stale) == (HEAD + b"0001", True)
        assert "writes wait" in (await cluster.ask(first, wire.GetStatus(), wire.Status)).problem
        chain.finality_lag = 0
        await cluster.until(lambda: cluster.members() == (first, second))
        assert (await cluster.visit(first, post(3))).data == HEAD + b"00010003"


@pytest.mark.long
@pytest.mark.parametrize("has_begun", [False, True])
async def test_an_aborted_run_is_answered_once(tmp_path, has_begun):
    async with hosting_cluster(tmp_path) as cluster:
        replica = cluster.replica((await cluster.open())[2])
        answers, handle = [], replica._member.handle
        replica._member.handle = lambda event, now: answers.append(event) or handle(event, now)
        await cluster.until(lambda: answers)
        replica._apply = lambda *_: asyncio.Event().wait()
        await replica._perform(events.Run(replica.roots, None, 0))
        if has_begun:
            await asyncio.sleep(0)
        for _ in range(2):
            await replica._perform(events.Abort())
        await cluster.until(lambda: events.Finished(None) in answers)

        assert answers.count(events.Finished(None)) == 1
