"""What a client does differently in a driver's jail, and what the wrapper does before the script starts."""

import sys
from contextlib import closing

import pytest

from noria.bindings.access import MinerContact
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_job
from noria.jail.driver import terms
from noria.market.requester import inside
from noria.market.requester.assignment.connection import NotReachable, dial_miner
from noria.market.requester.journal import JobJournal
from noria.native.conda import lock_of
from noria.native.driver import client
from noria.native.driver.account import make_grant
from noria.network.errors import DialFailed
from noria.network.member_names import member_address
from noria.primitives.errors import InvalidOption
from noria.primitives.types import NOR
from tests.native.driver.group_chain import HOST, OTHER, WALLET, GroupChain, Submitted

UNTIL = 2_000_000_000
CONTACT = MinerContact("miner", ("/ip4/127.0.0.1/tcp/1",), ("/ip4/127.0.0.1/tcp/2/p2p/relay",))


class DeafTransport:
    """Notes each dial, and sends nothing."""

    def __init__(self) -> None:
        self.dialled = []

    def peers(self):
        return []

    async def dial(self, address):
        self.dialled.append(address)
        raise DialFailed("refused")


@pytest.fixture
def in_driver(monkeypatch):
    grant = make_grant(WALLET, bytes(32), HOST.address, bytes(20), 0, UNTIL)
    monkeypatch.setenv(inside.GRANT_VARIABLE, inside.encode_grant(grant))


@pytest.mark.usefixtures("in_driver")
async def test_a_driver_dials_the_names_of_a_miner_and_its_relay_and_never_their_addresses(monkeypatch):
    async def resolve(address):
        number = [member_address("miner"), member_address("relay")].index(address)
        return [f"/ip4/127.77.0.{number}/{address.split('/', 3)[3]}"]

    monkeypatch.setattr(inside, "resolve", resolve)
    transport = DeafTransport()
    with pytest.raises(NotReachable):
        await dial_miner(transport, CONTACT)
    assert transport.dialled == [
        "/ip4/127.77.0.0/tcp/30400",
        "/ip4/127.77.0.1/tcp/30400/p2p/relay/p2p-circuit/p2p/miner",
    ]


@pytest.mark.usefixtures("in_driver")
def test_no_job_outlasts_the_grant(monkeypatch):
    assert [inside.deadline_within_grant(each) for each in (0, 5, UNTIL + 1)] == [UNTIL, 5, UNTIL]
    monkeypatch.delenv(inside.GRANT_VARIABLE)
    assert inside.deadline_within_grant(0) == 0
    monkeypatch.setenv(inside.GRANT_VARIABLE, "c0ffee")
    with pytest.raises(inside.InvalidGrant, match="noria job submit"):
        inside.deadline_within_grant(0)


@pytest.mark.usefixtures("in_driver")
@pytest.mark.parametrize("key", ["", "no hex", OTHER.secret.hex()])
def test_a_script_does_not_start_without_its_grant_s_key(monkeypatch, key):
    monkeypatch.setenv(terms.KEY_VARIABLE, key)
    with pytest.raises(client.DriverNotReady, match="lacks its grant"):
        client.enter()


async def test_a_start_needs_the_purse_and_closes_the_jobs_of_the_last_one(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    chain = GroupChain(tmp_path / "chain")
    key = Submitted(chain).key
    with pytest.raises(client.DriverNotReady, match="purse has not arrived"):
        await client.await_purse(chain, key.address, 0)
    await chain.pay(WALLET, key.address, 100 * NOR)
    await client.await_purse(chain, key.address, 0)

    jobs = [await chain.open(each, bytes([1]) * 20, 10 * NOR) for each in (key, WALLET)]
    with closing(JobJournal()) as journal:
        await client.close_old_jobs(chain, key, journal)
    assert [(await read_job(chain, job)).state >= JobState.CLOSING for job in jobs] == [True, False]


@pytest.mark.usefixtures("in_driver")
def test_a_script_without_a_conda_lock_is_told_how_to_make_one(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "yaml", None)
    (tmp_path / "env.yml").write_text("dependencies: [r-base]\n")
    for option in tmp_path / "env.yml", ["r-base"]:
        with pytest.raises(InvalidOption, match="noria conda lock --gpus FILE"):
            lock_of(option, has_gpus=True)
