"""Messages name a group's machines and people, and leave all other addresses as they are."""

import msgspec
import pytest

from noria.market.requester import machine_names as names
from noria.market.requester.closing_report import closing_lines
from noria.market.requester.status import explain
from noria.primitives.addresses import checksum_address
from tests.cli.job.job_views import MINER, OWNER, view
from tests.market.shown_names import forget_names


@pytest.fixture(autouse=True)
def _new_process(monkeypatch):
    forget_names(monkeypatch)


def test_a_jobs_reports_name_a_known_machine_and_give_a_strangers_address():
    banned = msgspec.structs.replace(view().assignments[0], state="banned", reason="it lied")
    job = view(assignments=(banned,))
    address = checksum_address(MINER.address)
    assert f"Miner {address} (assignment 0) is banned: it lied." in str(explain(job))
    assert f"{address} was banned: it lied" in closing_lines(job)

    names.show_names({MINER.address: "ws3"})
    assert "Machine ws3 is banned: it lied." in str(explain(job))
    assert "ws3 was banned: it lied" in closing_lines(job)


def test_text_that_is_no_known_address_stays():
    assert names.machine_of("0x12") == "0x12"
    assert names.person_name(OWNER.address) == checksum_address(OWNER.address)


def test_a_miner_that_registers_anothers_peer_id_does_not_give_it_a_name():
    names.show_names({MINER.address: "ws3", OWNER.address: "liar"})
    names.show_peers({MINER.address: "peer"})
    assert names.peer_name("peer") == "ws3"
    names.show_peers({MINER.address: "peer", OWNER.address: "peer"})
    assert names.peer_name("peer") == "peer"
