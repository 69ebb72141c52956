"""What only an event tells, a light client marks as unverified or leaves out.

Attack: a node invents events for a light client. Events are only hints. Commands mark what has no other
source.
"""

import pytest
from msgspec.structs import replace as changed

from noria.account.jobs.chain import _from_chain
from noria.account.jobs.store import job_values
from noria.bindings.market.calls import publish_call
from noria.bindings.market.events import OPENED_TOPIC, job_topic
from noria.bindings.market.job_on_chain import read_job_on_chain
from noria.bindings.sending import send_transaction
from noria.cli.job.report import describe_job
from noria.client.wasm.registry import read_programs
from noria.execution.system_contracts import JOB_MARKET, PROGRAM_REGISTRY
from noria.light import messages as m
from tests.account.providers.light.world import PLAN, SESSION, USER, in_world, jobs

pytestmark = pytest.mark.slow


@in_world()
async def test_forged_events_change_only_what_is_marked(world):
    def forged(answer):
        budget = PLAN.budget.to_bytes(32)
        return changed(
            answer,
            logs=[
                (address, topics, data.replace(b"true", b"fake").replace(budget, b"\x01" * 32), *rest)
                for address, topics, data, *rest in answer.logs
            ],
        )

    async def shown_job(number):
        values = job_values(await _from_chain(laptop, await read_job_on_chain(laptop, number)))
        return values | {
            "chain": None,
            "done_but_failed": 0,
            "first_failure": "",
            "audits": [],
            "disputes": [],
        }

    await send_transaction(world.honest, USER, PROGRAM_REGISTRY, publish_call(b"p" * 32, 1, b"true"))
    ended = await jobs(world.honest).open(PLAN, SESSION.address)
    await jobs(world.honest).close(ended.number)
    waiting = await jobs(world.honest).open(PLAN, USER.address)
    for server in world.servers:
        server.falsify(m.GetLogs, forged)
    laptop = await world.laptop()

    *pinned, published = await read_programs(laptop, world.warnings.append)
    assert (published["note"], published["unverified"]) == ("fake", ["note"])
    assert not any(each["unverified"] for each in pinned)
    values = await shown_job(waiting.number)
    assert (values["budget_wei"], values["unverified"]) == (str(PLAN.budget), ["created"])
    values = await shown_job(ended.number)
    assert (values["budget_wei"], values["unverified"]) == ("0", ["budget_wei", "created"])
    assert "of at least 0" in describe_job(values)

    for server in world.servers:
        server.lies[m.GetLogs] = lambda query, server=server: server.truth(changed(query, topics=[]))
    [event] = await laptop.logs([JOB_MARKET], [[OPENED_TOPIC], [job_topic(2)]], 0, waiting.block)
    assert event.block_number == waiting.block
