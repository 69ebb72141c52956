"""Calls with destinations on a miner with agents: whose consent they need, and how repeats are reported."""

import os
import subprocess
from contextlib import closing

import pytest
from structlog.testing import capture_logs

from noria._core import MachineFailure
from noria.cluster.destinations import connect_features
from noria.cluster.jobqueue.variables import PROXY_VARIABLE
from noria.cluster.messages import OFFERS, Offer, decode, encode
from noria.cluster.native import machine, offers, runner
from noria.cluster.native.lending import NativeLoan, lend
from noria.cluster.native.messages import NATIVE
from noria.cluster.native.offers import need_of, place_of, with_native
from noria.cluster.native.roster import MachineRoster
from noria.cluster.tickets import write_ticket
from noria.jail import machine as jails
from noria.jail.connections.destinations import ENTRIES_MAX, AllowList
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.connections.repeats import REPEATED, with_repeat
from noria.jail.machine import MachineSettings
from noria.jail.miner.places import unfit_reason
from noria.jail.protocol.outputs import pack_output
from noria.native.reports import CallReport, without_reports
from noria.work.files.manifest import EMPTY_FOLDER
from noria.work.units.logs import LOG_BYTES_MAX
from tests.cli.command import NORIA, assert_one_line_error, noria
from tests.cluster.harness import PATIENCE, result_of, until
from tests.cluster.jobqueue.tables import profile
from tests.cluster.native.world import (
    FEATURES,
    GIB,
    PYTHON,
    Scripted,
    a_call,
    a_world,
    an_agent,
    greeter,
    places,
    returned,
)
from tests.native.jails import Bench, require_jail

DB = "db.noria.test:5432"
HUB = "cdn.hub.noria.test:443"
READ = f"""
import socket
result = socket.create_connection(("db.noria.test", 5432), {PATIENCE}).makefile().readline().strip()
"""


def features(entries):
    return FEATURES | connect_features(AllowList.parse(entries))


def an_offer(offered):
    """Return an offer as a miner receives it."""
    return decode(OFFERS, encode(Offer("desk", 1, GIB, frozenset({NATIVE}), features=frozenset(offered))))


def answering(text):
    return Scripted(pack_output(text, EMPTY_FOLDER))


def is_repeated(log):
    return bool(CallReport.parse(log).missed(REPEATED))


@pytest.fixture
async def world(tmp_path, monkeypatch):
    monkeypatch.setattr(runner, "HOLD_SECONDS", 0)
    monkeypatch.setattr(machine, "REVIEW_SECONDS", 0.02)
    async with a_world(tmp_path, allowed=AllowList.parse(f"{DB},*.hub.noria.test")) as made:
        yield made


# ---------------------------------------------------------------- offers and needs


@pytest.mark.parametrize(
    ("owners", "users", "fits"),
    [
        ("", (), True),
        ("", (DB,), False),
        (DB, (), True),
        (f"{DB}=127.0.0.1", (DB,), True),
        ("db.noria.test", (DB,), False),
        (DB, (HUB, DB), False),
        ("*.noria.test", (HUB,), True),
        ("*.noria.test", ("*.hub.noria.test:443",), True),
        ("*.hub.noria.test", ("*.noria.test:443",), False),
        ("*.hub.noria.test", ("hub.noria.test:443",), False),
        ("*.hub.noria.test", ("git-hub.noria.test:443",), False),
        (HUB, ("*.hub.noria.test:443",), False),
    ],
)
def test_the_queue_and_the_host_agree_on_what_an_agent_s_list_covers(owners, users, fits):
    offer = an_offer(features(owners))
    wanted = a_call(connect=users)
    assert need_of(wanted, ()).fits(offer) == fits
    assert (unfit_reason([place_of(offer, 1e6, 1)], wanted) == "") == fits


@pytest.mark.parametrize(
    "entries",
    [
        ["*"],
        ["*.test:5432"],
        ["hub.noria.test=127.0.0.1"],
        [f"n{number}.noria.test" for number in range(ENTRIES_MAX)],
        [f"hub.noria.test:{port}" for port in range(1, 17)],
        [",".join(f"n{number}-{part}.noria.test" for part in range(9)) for number in range(9)],
    ],
)
def test_an_agent_with_a_malformed_or_overlong_list_gets_only_work_without_one(entries):
    offer = an_offer(features(DB) | {f"connect:{entry}" for entry in entries})
    assert not need_of(a_call(connect=(DB,)), ()).fits(offer)
    assert need_of(a_call(), ()).fits(offer)


def test_an_offer_has_no_pin_and_keeps_its_list_beside_any_number_of_commands(tmp_path, monkeypatch):
    monkeypatch.setattr(offers.View, "commands", lambda _: {f"c{number}" for number in range(20_000)})
    allowed = AllowList.parse(f"n{number}.noria.test=127.0.0.9" for number in range(ENTRIES_MAX))
    data = encode(with_native(Offer("desk", 1, GIB), MachineSettings(tmp_path, 1, GIB, GIB), allowed))
    assert b"127.0.0.9" not in data
    assert decode(OFFERS, data).allowed.entries == allowed.entries


def test_the_machine_that_has_the_cores_must_be_one_that_has_the_list(tmp_path):
    small = an_agent(cores=2, features=features(DB))
    places(MachineRoster(tmp_path / "roster", {}), an_agent(cores=8, features=features(HUB)), small)
    remembered = places(MachineRoster(tmp_path / "roster", {}))
    assert not unfit_reason(remembered, a_call(cores=2, connect=(DB,)))
    assert not unfit_reason(remembered, a_call(cores=8, connect=(HUB,)))
    assert unfit_reason(remembered, a_call(cores=8, connect=(DB,)))
    assert unfit_reason(remembered, a_call(connect=(HUB, DB)))


def test_a_table_s_list_counts_until_its_job_offers_less_and_again_once_it_is_corrected(tmp_path):
    def roster(entries):
        table = profile(native=True, connect=entries)
        return MachineRoster(tmp_path / "roster", {table: FEATURES}, profile_of=lambda _: table.name)

    wanted = a_call(connect=(DB,))
    assert unfit_reason(places(roster(HUB)), wanted)
    assert not unfit_reason(places(roster(DB)), wanted)
    assert unfit_reason(places(roster(DB), an_agent(seconds_left=3500)), wanted)
    assert unfit_reason(places(roster(DB)), wanted)
    assert not unfit_reason(places(roster([DB, HUB])), wanted)


# ---------------------------------------------------------------- the fleet


@pytest.mark.slow
async def test_a_call_waits_for_a_consenting_agent_while_another_serves_other_work(world):
    await world.add_agent(answering(b"old"))
    run = world.start(connect=(HUB,))
    assert await returned(world.start()) == (b"old", {})
    assert run.is_waiting
    await world.add_agent(answering(b"new"), features=features("*.noria.test"))
    assert await returned(run) == (b"new", {})
    assert not is_repeated(run.result().log)


@pytest.mark.slow
async def test_an_agent_s_consent_does_not_replace_the_miner_s(world):
    agent = answering(b"ran")
    await world.add_agent(agent, features=features("mail.noria.test"))
    with pytest.raises(MachineFailure, match=r"this miner does not allow mail\.noria\.test:443"):
        await result_of(world.start(connect=("mail.noria.test:443",)))
    assert not agent.tasks


@pytest.mark.slow
async def test_a_call_that_no_agent_allows_fails_with_the_entry(world, monkeypatch):
    monkeypatch.setattr(machine, "UNFIT_SECONDS", 0)
    await world.add_agent(answering(b"ran"), features=features(HUB))
    with pytest.raises(MachineFailure, match=f"does not allow {DB}.*--native-connect"):
        await result_of(world.start(connect=(DB,)))


@pytest.mark.long
async def test_an_agent_checks_each_order_against_its_own_list(world):
    await world.add_agent(features=features(DB))
    with pytest.raises(MachineFailure, match=f"allows no connection to {DB}"):
        await result_of(world.start("echo ran", connect=(DB,)))


@pytest.mark.slow
@pytest.mark.parametrize("connect", [(DB,), ()])
async def test_the_result_reports_a_lost_attempt_only_if_the_call_has_destinations(world, connect):
    first = await world.add_agent(Scripted(), features=features(DB))
    run = world.start(connect=connect)
    await until(run.log)
    await world.add_agent(answering(b"second"), features=features(DB))
    await first.stop()
    assert await returned(run) == (b"second", {})
    assert is_repeated(run.result().log) == bool(connect)
    assert without_reports(run.result().log) == b""


def test_a_full_log_keeps_its_limit_and_the_report():
    log = with_repeat(b"x" * LOG_BYTES_MAX)
    assert len(log) < LOG_BYTES_MAX
    assert is_repeated(log)


@pytest.mark.long
async def test_a_repeat_on_the_miner_s_own_jail_uses_its_pin_and_is_reported_too(tmp_path):
    with greeter(b"own") as server:
        policy = ConnectionPolicy.parse(server.pin(DB))
        with closing(Bench(tmp_path / "own", connections=policy).machine) as local:
            async with a_world(tmp_path, local=local, allowed=policy.allowed) as world:
                first = await world.add_agent(Scripted(), features=features(DB))
                run = world.start(READ, python=PYTHON, connect=(DB,))
                await until(run.log)
                with capture_logs() as lines:
                    world.cluster.fleet.set_own(with_native(Offer("", 1, GIB), local.settings, local.allowed))
                    await first.stop()
                    assert await returned(run) == (b"'own'", {})
    assert is_repeated(run.result().log)
    [line] = [each for each in lines if each["event"] == "native_call_connections"]
    assert line["requester"] == f"0x{b'boss'.hex()}"


# ---------------------------------------------------------------- agents


@pytest.mark.long
def test_an_agent_whose_trial_jail_cannot_connect_offers_no_destinations(tmp_path, monkeypatch):
    require_jail()
    monkeypatch.setattr(jails, "connection_problem", lambda *_: "it lacks a capability")
    loan = NativeLoan(connections=ConnectionPolicy.parse(DB))
    with lend(loan, Offer("lab", 1, GIB), tmp_path) as (lent, offer):
        assert NATIVE in offer.kinds
        assert not offer.allowed
        assert lent.connection_problem == "it lacks a capability"


@pytest.mark.long
async def test_the_command_lends_its_list_logs_the_requester_and_hides_the_proxy_s_password(world, tmp_path):
    require_jail()
    write_ticket(tmp_path / "ticket", world.cluster.tickets.issue(native=True))
    look = """
import glob
for path in glob.glob("/proc/*/environ") + glob.glob("/proc/*/cmdline"):
    try:
        result += open(path).read()
    except OSError:
        pass
"""
    with greeter(b"hello") as server, greeter(b"") as proxy, (tmp_path / "said").open("w") as said:
        words = ["agent", "--ticket", tmp_path / "ticket", "--cores", "1", "--dir", tmp_path / "files"]
        words += ["--native", "--native-connect", server.pin(DB)]
        variables = os.environ | {PROXY_VARIABLE: f"http://lab:hunter2@127.0.0.1:{proxy.port}"}
        with subprocess.Popen([*NORIA, *words], env=variables, stdout=said, stderr=said) as agent:
            try:
                await until(lambda: world.cluster.fleet.workers or agent.poll() is not None)
                seen, _ = await returned(world.start(READ + look, python=PYTHON, connect=(DB,)))
                agent.terminate()
                await until(lambda: agent.poll() is not None)
            finally:
                agent.kill()
    text = (tmp_path / "said").read_text()
    assert seen.startswith(b"'hello")
    assert b"PATH=" in seen
    assert "hunter2" not in text + seen.decode()
    [line] = [each for each in text.splitlines() if "native_call_connections" in each]
    assert f"0x{b'boss'.hex()}" in line
    assert DB in line


@pytest.mark.long
@pytest.mark.parametrize(
    ("words", "proxy", "message"),
    [
        (["--native-connect", DB], "", "need --native"),
        (["--native", "--native-connect", "*"], "", "is not a destination"),
        (["--native", "--native-connect", DB, "--native-proxy", "lab:hunter2"], "", "not an HTTP proxy"),
        (["--native", "--native-connect", DB], "lab:hunter2", "not an HTTP proxy"),
    ],
)
def test_the_command_names_a_wrong_option(words, proxy, message):
    done = noria("agent", "--ticket", "ticket", *words, environment={PROXY_VARIABLE: proxy})
    assert_one_line_error(done, 2, message)
    assert "hunter2" not in done.stderr
