"""An owner's figures, its choice of hosts, and its judgement of a start, without a network."""

import asyncio
from types import SimpleNamespace

import pytest

from noria.hosting.client.lease import Lease, LeaseError
from noria.hosting.client.owner import HostsFailed
from noria.hosting.client.terms import Terms
from noria.hosting.hub import money
from noria.hosting.messages import Logs
from noria.hosting.services.binaries import Binary, BuildRequirements
from noria.hosting.services.client import consent, hosts, terms
from noria.hosting.services.client.hosts import ServiceHosts, ServiceState
from noria.hosting.services.client.logs import lines_of
from noria.hosting.services.client.starting import judge
from noria.hosting.services.messages import Consent, Progress, ServiceStatus
from noria.hosting.services.settings import ServiceSettings
from noria.network.errors import RequestRefused, RequestTimeout
from noria.primitives.types import NOR
from tests.cli.command import noria_here
from tests.hosting.services.client.scripted_hosts import PRICE, A, B, C, D, E, Scripted, returning


async def test_the_contract_gets_three_times_the_use_at_the_median_ask(monkeypatch):
    offers = {A: PRICE, B: PRICE, C: PRICE, D: 50 * PRICE}
    monkeypatch.setattr(terms, "read_offers", returning(offers))
    monkeypatch.setattr("noria.hosting.client.lease.read_offers", returning(offers))
    lease = SimpleNamespace(name="dash", access=None, check_budget=returning(None))
    lease.quote = lambda *arguments: Lease.quote(lease, *arguments)
    assert await terms.check_terms(Terms("2000 NOR"), lease, [*offers]) == (2000 * NOR, PRICE, 60 * NOR)
    assert (await terms.check_terms(Terms("321 NOR", "100 NOR/day"), lease, [*offers]))[2] == 300 * NOR
    with pytest.raises(LeaseError, match=r"cost 320\.736 NOR, and 30 days need 3,?495\.904 NOR"):
        await terms.check_terms(Terms("320 NOR", "100 NOR/day"), lease, [*offers])
    assert money.seconds_left(3495904 * NOR // 1000, PRICE, 300 * NOR, 100 * NOR)[0] == 30 * money.DAY
    assert money.seconds_left(3495904 * NOR // 1000, PRICE, 300 * NOR)[0] < 10 * money.DAY


async def test_too_few_members_are_listed_with_their_reasons(monkeypatch):
    monkeypatch.setattr(consent, "read_members", returning([A, B, C, D, E]))
    monkeypatch.setattr(consent, "read_offers", returning(dict.fromkeys([A, B, C, D], PRICE)))
    settings = ServiceSettings(("python", "app.py"), "3.12")
    script = {A: [Consent()], B: [Consent()], C: [Consent("no Python")], D: [TimeoutError()], E: [Consent()]}
    with pytest.raises(
        consent.NoHosts,
        match=r"(?s)has 2.*03: no Python.*04: it does not answer; it must be running.*05: it offers no",
    ):
        await consent.consenting(Scripted(script), settings, (), (), print)
    script = {each: [Consent(), Consent("no node" * (each == B))] for each in (A, B, C, D, E)}
    assert await consent.consenting(Scripted(script), settings, [("sh",), ("node",)], (), print) == [A, C, D]


@pytest.mark.parametrize(("unfit", "chosen"), [([A], [B, C, D]), ([A, B], [A, B, C, D])])
async def test_an_optional_binary_excludes_members_only_if_three_remain(monkeypatch, unfit, chosen):
    monkeypatch.setattr(consent, "read_members", returning([A, B, C, D]))
    monkeypatch.setattr(consent, "read_offers", returning(dict.fromkeys([A, B, C, D], PRICE)))
    settings = ServiceSettings(("npm", "start"), "3.12")
    binaries = (Binary("a.node", (BuildRequirements("Linux", "s390x"),), is_optional=True),)
    answers = {each: Consent("a.node is for s390x" * (each in unfit)) for each in (A, B, C, D)}
    hosts = Scripted({each: [Consent(), answer] * 2 for each, answer in answers.items()})
    hosts.expelled = returning([])
    said = []
    assert await consent.consenting(hosts, settings, (), (), said.append, (), binaries) == chosen
    assert len(said) == (A in chosen)
    await consent.check_seated(hosts, SimpleNamespace(hosts=[A]), settings, (), said.append, binaries)
    assert "a.node is for s390x" in said[-1]
    assert {question.binaries for question in hosts.asked[:4]} == {()}


async def test_a_seated_host_is_asked_about_a_compiled_server():
    hosts = Scripted({A: [Consent()]})
    hosts.expelled = returning([])
    binaries = (Binary("server", (BuildRequirements("Linux", "x86_64"),)),)
    said = []
    settings = ServiceSettings(("./server",), "3.12")
    await consent.check_seated(hosts, SimpleNamespace(hosts=[A]), settings, (), said.append, binaries)
    assert [question.binaries for question in hosts.asked] == [binaries]
    assert said == []


async def test_a_command_keeps_its_id_through_lost_answers(monkeypatch):
    monkeypatch.setattr(hosts, "PAUSE_SECONDS", 0)
    lost = RequestTimeout("lost")
    service = Scripted({A: [lost, Progress(((1, b"a"),)), lost, Progress(((2, b"b"),), 3)]})
    shown = []
    assert (await service.execute(["x"], lambda *piece: shown.append(piece), print)).exit_code == 3
    assert shown == [(1, b"a"), (2, b"b")]
    assert [order.offset for order in service.asked] == [0, 0, 1, 1]
    assert len({order.id for order in service.asked}) == 1
    for script, words in [
        ([RequestRefused("no")], "has not run"),
        ([lost, RequestRefused("no")], "may have run"),
    ]:
        with pytest.raises(HostsFailed, match=words):
            await Scripted({A: script}).execute(["x"], print, print)


async def test_a_command_is_refused_at_once_while_the_owner_has_stopped_the_service(monkeypatch):
    monkeypatch.setattr(hosts, "PAUSE_SECONDS", None)  # Any wait fails.
    app = SimpleNamespace(is_frozen=False, term=SimpleNamespace(members=(A,)))
    status = ServiceStatus("stopped", reason="the owner is closing", stopped_until=1)
    service = SimpleNamespace(standing=returning(ServiceState(app, {A: status}, {})))
    with pytest.raises(HostsFailed, match="has not run: the owner is closing"):
        await ServiceHosts._jail(service)


async def test_a_command_says_once_why_it_waits():
    said = []
    script = [Progress(problem="spent"), Progress(problem="spent"), Progress(), Progress((), 0)]
    await Scripted({A: script}).execute(["x"], print, said.append)
    assert said == ["the command waits (spent). Ctrl-C ends it"]


async def test_an_interruption_between_two_answers_stops_the_command():
    service = Scripted({A: [Progress(((1, b"a"),)), Progress()]})
    task = asyncio.create_task(service.execute(["x"], lambda *_: task.cancel(), print))
    with pytest.raises(asyncio.CancelledError):
        await task
    assert [order.stops for order in service.asked] == [False, True]


@pytest.mark.parametrize(
    ("status", "kind", "is_own"),
    [
        (ServiceStatus("running", version=1), "waiting for the running host", False),
        (ServiceStatus("running", version=3), "replaced", False),
        (ServiceStatus("starting", version=2, restarts=1), "starting", True),
        (ServiceStatus("stopped", version=2, restarts=2), "ended", True),
        (ServiceStatus("paused", version=2), "paused", False),
    ],
)
def test_only_a_version_that_is_to_blame_is_rolled_back(status, kind, is_own):
    app = SimpleNamespace(is_frozen=False, term=SimpleNamespace(members=(A, B, C)))
    wait = judge(ServiceState(app, {A: status}, {}), 2)
    assert (wait.kind, wait.failure.is_own) == (kind, is_own)
    assert judge(ServiceState(app, {A: ServiceStatus("running", version=2)}, {}), 2) is None


def test_a_log_has_whole_lines_in_their_order():
    first = Logs(((1, 5, b"same\n"), (2, 5, b"\x1b[32mha"), (3, 6, b"lf\x1b[0m\n"), (4, 6, b"same\n")))
    assert lines_of([Logs(((1, 9, b"late"),)), first]) == [
        (5, b"same\n"),
        (5, b"half\n"),
        (6, b"same\n"),
        (9, b"late\n"),
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("app.py --visitors public", "need --native"),
        ("-- streamlit run app.py", "a command needs --native"),
        ("--native --visitors all -- app.py", "owner, members or public"),
        ("--native --check health -- app.py", "a path such as /health"),
        ("--native --every 1h -- app.py", "a period and a command"),
        ("--native --every=often app.py -- app.py", "not a duration"),
    ],
)
def test_wrong_options_are_refused(line, words, capsys, monkeypatch):
    done = noria_here(capsys, "deploy", "--name", "dash", *line.split())
    assert done.returncode == 2
    assert words in done.stderr
