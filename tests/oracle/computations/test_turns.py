"""The order in which a reporter runs computations."""

import asyncio

from noria.oracle.computations import reporting
from noria.oracle.observer_sandbox import FunctionSandbox
from tests.oracle.computations.making import module
from tests.work.modules import ECHO, ENDLESS


async def test_a_flood_for_one_source_delays_another_by_one_run(tmp_path, monkeypatch):
    async def run_noted(source, data, sandbox, time):
        order.append(data)
        await asyncio.sleep(0)

    order, flooded, other = [], module(tmp_path, ENDLESS), module(tmp_path, ECHO)
    monkeypatch.setattr(reporting, "observe_computation", run_noted)
    own = reporting.Computations(FunctionSandbox(is_timed=True), (), ())
    try:
        flood = [own.observe(flooded, bytes([each])) for each in range(9)]
        await asyncio.gather(*flood, own.observe(other, b"other"))
    finally:
        await own.close()
    assert (order.index(b"other"), len(order)) == (1, 10)
