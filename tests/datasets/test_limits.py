"""What the data market does not prevent, as the page of threats states it."""

import pytest

from noria.datasets.envelopes import open_question, open_reply
from noria.datasets.hub import calls, views
from noria.datasets.owner.costs import CHEAP_GAS_WEI
from noria.datasets.owner.database import ANYBODY
from noria.primitives.types import GWEI
from tests.datasets.chain import ASKER, OWNER, STRANGER
from tests.datasets.hospital import open_hospital

pytestmark = pytest.mark.slow


async def test_only_the_answer_that_has_left_is_repeated_at_any_gas_price(tmp_path, monkeypatch):
    async def tip():
        return tips[-1]

    async with open_hospital(tmp_path) as hospital:
        hospital.approve(accounts=(ANYBODY,))
        await hospital.transact(OWNER, calls.set_price_call(hospital.set, 0))
        requests = [await hospital.ask(asker=STRANGER, price=0) for _ in range(3)]
        before = await hospital.access.balance(OWNER.address)
        tips = [GWEI]
        monkeypatch.setattr(hospital.access, "tip", tip)
        await hospital.step(4)
        tips.append(100 * GWEI)
        await hospital.work()
        assert [await hospital.state(each) for each in requests] == ["answered", "open", "open"]
        gas_price = (before - await hospital.access.balance(OWNER.address)) / calls.answer_gas(64)
        assert 10 * CHEAP_GAS_WEI < gas_price <= 102 * GWEI


async def test_the_chain_shows_who_asked_and_a_later_key_opens_the_envelopes(tmp_path):
    async with open_hospital(tmp_path) as hospital:
        hospital.approve(ages=(40,))
        await hospital.ask(40)
        await hospital.ask(41)
        await hospital.work(6)
        access, chain = hospital.access, hospital.access.genesis_root
        answered, refused = await views.read_final_requests(access, hospital.set, 0)
        assert answered.asker == refused.asker == ASKER.address
        assert answered.asked_block + 1 == refused.asked_block
        assert (answered.state, refused.state) == (views.State.ANSWERED, views.State.REFUSED)
        sealed = await views.read_question(access, answered)
        question = open_question(sealed, hospital.folder.secret_key, chain, hospital.set, answered.asker)
        assert question.arguments == {"age": 40}
        sealed = await views.read_reply(access, answered)
        assert open_reply(sealed, hospital.keys[answered.id], chain, answered.id).text == b"[40, 1]"
