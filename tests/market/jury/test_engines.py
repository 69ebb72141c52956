"""A juror's runs in real worker processes."""

import asyncio
import os
import signal
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from noria._core import Sandbox
from noria.bindings.court.values import Answer
from noria.market.jury import engines
from noria.market.jury.engines import FIRST, SECOND, NoAnswer, WorkerEngines
from noria.node.config import NodeConfig
from noria.node.services import jury
from noria.work.pool.fresh_worker import compile_program, fresh_worker
from noria.work.units.ids import blob_id, program_id
from tests.work.modules import ECHO, ENDLESS, TRAP, place

pytestmark = pytest.mark.slow

BROKEN = b"no module"


@pytest.fixture
async def juror(tmp_path, request):
    sources = [place(tmp_path, module) for module in (ECHO, ENDLESS, TRAP, BROKEN)]
    programs = {source.id: source.path for source in sources}
    made = WorkerEngines(programs, tmp_path / "cache", is_local=getattr(request, "param", False))
    yield made
    await made.close()


def on_each_worker(monkeypatch, action):
    @asynccontextmanager
    async def observed(source, cache, engine, wall_seconds):
        async with fresh_worker(source, cache, engine) as pool:
            action(engine, pool)
            yield pool

    monkeypatch.setattr(engines, "fresh_worker", observed)


@pytest.mark.long
@pytest.mark.parametrize("module", [ECHO, TRAP, ENDLESS], ids=["ok", "trap", "out of fuel"])
async def test_an_answer_equals_a_miners_receipt(juror, tmp_path, module):
    async with fresh_worker(source := place(tmp_path, module), tmp_path / "cache", FIRST) as pool:
        await asyncio.wrap_future(unit := pool.submit(source, b"text", 10**7))
    expected = Answer(unit.record.status, unit.record.output_id, unit.record.fuel)
    assert await juror.answer(source.id, b"text", 10**7) == expected


async def test_engines_that_differ_give_no_answer(juror, monkeypatch):
    def corrupt(engine, pool):
        submit = pool.submit
        pool.submit = lambda source, _, limit: submit(source, engine.encode(), limit)

    on_each_worker(monkeypatch, corrupt)
    with pytest.raises(NoAnswer, match="differ"):
        await juror.answer(program_id(ECHO), b"", 10**7)


async def test_a_slow_unit_is_stopped(juror, monkeypatch):
    pools = []
    monkeypatch.setattr(engines, "run_seconds_max", lambda _: 0.1)
    on_each_worker(monkeypatch, lambda _, pool: pools.append(pool))
    with pytest.raises(NoAnswer, match="processor time"):
        await juror.answer(program_id(ENDLESS), b"", 2**60)
    assert [pool.process_ids() for pool in pools] == [[]]


@pytest.mark.long
async def test_waiting_for_a_core_does_not_count(juror, monkeypatch):
    def starve(engine, pool):
        [pid] = pool.process_ids()
        os.kill(pid, signal.SIGSTOP)
        asyncio.get_running_loop().call_later(0.7, os.kill, pid, signal.SIGCONT)

    on_each_worker(monkeypatch, starve)
    assert (await juror.answer(program_id(ECHO), b"text", 10**7)).output_id == blob_id(b"text")


@pytest.mark.long
@pytest.mark.parametrize(("juror", "second"), [(True, FIRST), (False, SECOND)], indirect=["juror"])
async def test_only_a_local_juror_answers_without_the_second_engine(juror, second, monkeypatch):
    used, may_compile = [], asyncio.Event()

    async def slowly(source, cache, engine):
        if engine == SECOND:
            await may_compile.wait()
        await compile_program(source, cache, engine)

    monkeypatch.setattr(engines, "compile_program", slowly)
    monkeypatch.setattr(engines, "LOCAL_WAIT_SECONDS", 0)
    on_each_worker(monkeypatch, lambda engine, _: used.append(engine))
    if second == FIRST:
        await juror.prepare(program_id(ECHO))
    await juror.answer(program_id(ECHO), b"", 10**7)
    may_compile.set()
    await juror._tasks.wait()
    await juror.answer(program_id(ECHO), b"", 10**7)
    assert used == [FIRST, second, FIRST, SECOND]


async def test_compiling_ahead_skips_unusable_programs(juror, tmp_path, monkeypatch):
    monkeypatch.setattr(jury, "COMPILE_AFTER_SECONDS", 0)
    await jury.compile_ahead(juror, map(program_id, (b"missing", BROKEN, ECHO)))
    assert Sandbox(tmp_path / "cache", SECOND).load_cached(program_id(ECHO)) is not None


def test_any_outside_address_makes_a_network_remote():
    local, outside = NodeConfig(listen=("/ip4/127.0.0.1/tcp/0",)), ("/ip4/192.0.2.1/tcp/1",)
    assert jury.is_local(local)
    for change in ({"listen": outside}, {"bootstrap": outside}, {"external": outside}, {"mdns": True}):
        assert not jury.is_local(replace(local, **change))
