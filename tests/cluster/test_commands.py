"""The commands with which an administrator sets up agents, without a running miner."""

import json

import pytest

from noria.cluster.tickets import TicketStore, read_ticket, write_ticket
from noria.operate.miner.agents import fleet_status
from noria.operate.network.group.folder import Member, load_member, save_member
from noria.work.folders import compiled_folder
from tests.cli.command import assert_one_line_error, noria_here

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def tickets(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("XDG_STATE_HOME", "XDG_DATA_HOME"):
        monkeypatch.setenv(name, str(tmp_path / "home"))
    made = TicketStore(tmp_path / "noria-data" / "fleet")
    made.publish(["/ip4/127.0.0.1/tcp/30401/p2p/miner"])
    return made


def test_a_ticket_is_issued_listed_and_revoked(capsys, tickets, tmp_path):
    issued = noria_here(capsys, "miner", "ticket", "--note", "lab", "--expires", "2d", "--cores", "8")
    (tmp_path / "t").write_text(issued.stdout)
    ticket = read_ticket(tmp_path / "t")
    grant = tickets.admit(ticket.secret, "a")
    assert (grant.cores, grant.native, round(grant.expires - grant.issued)) == (8, False, 172_800)
    assert "does not listen" in issued.stderr
    listed = noria_here(capsys, "miner", "ticket", "--list").stdout
    assert listed.splitlines()[1].split()[:2] == [ticket.id, "valid"]
    assert ticket.secret.hex() not in listed + issued.stderr
    revoked = noria_here(capsys, "miner", "ticket", "--revoke", ticket.id, "--json").stdout
    assert json.loads(revoked)["state"] == tickets.get(ticket.id).ended == "revoked"


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("miner ticket --list --note x", "exclude each other"),
        ("miner ticket --revoke ../addresses", "no ticket with that id"),
        ("miner ticket --expires 90", "not a duration"),
        ("miner ticket --dir elsewhere", "found no miner in elsewhere"),
        ("miner ticket --output noria-data", "exists"),
        ("miner ticket --output no/folder", "cannot be written"),
        ("mine --agents-only", "--agents-only: needs a port"),
        ("mine --agents 0 --enclave --no-bond", "--agents needs a bonded miner"),
        ("network up --agents 0 --agents-host vm", "not an IP address"),
        ("network up --agents 0 --no-agents", "contradicts"),
        ("agent --ticket absent", "absent cannot be read"),
        ("agent --ticket noria-data/fleet/addresses", "no intact ticket"),
        ("agent --ticket absent --memory 64", "--memory"),
        ("node --agents 0", "needs a miner"),
    ],
)
def test_a_mistake_gets_one_line_and_no_ticket(capsys, tickets, line, message):
    assert_one_line_error(noria_here(capsys, *line.split()), 2, message)
    assert tickets.all() == []


def test_an_agent_refuses_the_cache_of_nodes_and_a_folder_that_is_a_file(capsys, tickets, tmp_path):
    write_ticket(tmp_path / "t", tickets.issue())
    for option, message in (("--cache", compiled_folder()), "beside their keys"), (("--dir", "t"), "--dir"):
        assert_one_line_error(noria_here(capsys, "agent", "--ticket", "t", *option), 2, message)


def test_two_miners_are_never_confused(capsys, tickets, tmp_path):
    (tmp_path / "noria-network" / "fleet").mkdir(parents=True)
    assert_one_line_error(noria_here(capsys, "miner", "ticket"), 2, "choose one with --dir")
    (tickets.folder / "status.json").write_text('{"miner": "0x01", "agents": []}')
    assert fleet_status(None, b"\1") == {"agents": [], "suspendedTickets": {}}
    assert fleet_status(None, b"\2") is None


def test_a_member_remembers_its_settings_for_agents(capsys, tmp_path, monkeypatch):
    def up(*flags):
        assert noria_here(capsys, "network", "up", "--dir", tmp_path, *flags).returncode == 0
        return load_member(tmp_path).settings

    monkeypatch.setattr("noria.cli.network.group.operating.up", lambda *_, **__: None)
    save_member(tmp_path, Member("lab", "code"))
    assert up("--agents", "0") == up() == {"agents": 0}
    assert up("--agents-only") == {"agents": 0, "agents_only": True}
    assert up("--no-agents") == {}
