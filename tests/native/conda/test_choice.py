"""Which miners get a call with a conda environment, and how long they may install it."""

import pytest
from msgspec.structs import replace

from noria.market.requester.errors import NoMachine
from noria.market.requester.status import progress_note
from noria.native.assignment import state
from noria.native.matchmaking.search import MinerOffer, choose_miners
from noria.native.matchmaking.software import has_software, software_lack
from tests.market.requester.fakes import PRICE
from tests.native.fake_miners import Miner, Submitted, call_of, config_of, native_job
from tests.native.virtual_jobs import virtual

LOCK = tuple(f"{channel}/linux-64/a-1-0.conda#{'0' * 64}" for channel in ("conda-forge", "lab"))
NEED = "conda:conda-forge,lab@linux-64"
CALL = replace(call_of(), conda=LOCK)


async def test_only_a_consenting_miner_fits():
    miner = Miner(1)
    answers = {b"\2" * 20: {NEED: False}}
    offers = {name: MinerOffer(PRICE, miner.machine, software) for name, software in answers.items()}
    arguments = {}, [Submitted(CALL).unit], config_of([miner]).plan, 1
    with pytest.raises(NoMachine, match=r"--native-conda conda-forge,lab`"):
        choose_miners(offers, *arguments)
    willing = {b"\3" * 20: MinerOffer(PRICE, miner.machine, {NEED: True, CALL.command[0]: False})}
    assert choose_miners(offers | willing, *arguments)[0] == willing


def test_a_remembered_answer_counts_only_for_its_own_channels():
    other = {"conda:conda-forge@linux-64": True, CALL.command[0]: True}
    assert (has_software(other, CALL), software_lack(other, CALL)) == (False, "")
    assert has_software({NEED: True}, CALL)


@virtual
async def test_neither_patience_nor_the_time_limit_ends_an_installation(monkeypatch):
    monkeypatch.setattr(state, "SETUP_SECONDS", 60)
    async with native_job(Miner(1, slowness=25.0), patience=10) as world:
        (unit,) = await world.run(replace(call_of(4, limit=5), conda=LOCK))
        view = world.job.view()
    assert unit.error is None
    installing = replace(view.assignments[0], running=1, note="linking 2 conda packages")
    assert (view.done, progress_note(replace(view, assignments=(installing,)))) == (1, installing.note)
