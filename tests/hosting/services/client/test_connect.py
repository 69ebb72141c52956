"""A service's list of destinations: its encoding, its checks, and the consent of the hosts."""

from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from noria.cli.app.native import NativeServiceOptions
from noria.hosting.messages import MalformedAppMessage, decode, encode
from noria.hosting.services.client import consent
from noria.hosting.services.client.packing import ServiceOptions, pack_service, warn_of_omissions
from noria.hosting.services.host.consent import Consents, ServiceMachine
from noria.hosting.services.messages import AskConsent, Consent
from noria.hosting.services.settings import ServiceSettings
from noria.hosting.version import CannotHost, InvalidVersion
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.machine import MachineSettings
from noria.network.errors import RequestRefused
from noria.primitives.errors import BadArgument
from tests.hosting.services.client.scripted_hosts import PRICE, A, B, C, D, E, Scripted, returning

DATABASE = "db.noria.test:5432"
MAIL = "mail.noria.test:587"
YES = Consent()
BUSY = RequestRefused("too many open requests")


def settings_with(*entries: str) -> ServiceSettings:
    return ServiceSettings(("serve",), "3.12", connect=entries or msgspec.UNSET)


def answer_of(allowed: str, settings: ServiceSettings) -> Consent:
    """Return what a miner with this list tells an owner, as it arrives."""
    view = SimpleNamespace(versions=lambda: ["3.12"])
    limits = MachineSettings(Path(), 2, 4 << 30, 1 << 30, connections=ConnectionPolicy.parse(allowed))
    machine = ServiceMachine(limits, view, None, None, None)
    refusal = Consents(A, None, machine, 1).refuse_settings(bytes(32), settings)
    return decode(encode(Consent(refusal)), Consent)


@pytest.fixture
def project(tmp_path):
    (tmp_path / "app.py").write_text("")
    return tmp_path


def test_settings_without_a_list_keep_the_bytes_of_stored_versions():
    assert b"connect" not in settings_with().encode()


@pytest.mark.parametrize(
    "entries",
    [
        [],
        None,
        ["db.noria.test"],
        ["DB.noria.test:5432"],
        [MAIL, DATABASE],
        [f"{DATABASE}=127.0.0.1"],
        ["127.0.0.1:5432"],
        ["*:443"],
        [f"n{number:02}.noria.test:443" for number in range(65)],
        [f"db.noria.test:{port}" for port in range(100, 117)],
    ],
)
def test_a_host_refuses_a_list_that_deploy_would_not_write(entries):
    fields = {"command": ["serve"], "python": "3.12", "connect": entries}
    with pytest.raises(InvalidVersion):
        ServiceSettings._decode(msgspec.json.encode(fields))
    with pytest.raises(MalformedAppMessage):
        decode(encode(["AskConsent", fields]), AskConsent)


def test_deploy_writes_the_canonical_list(project):
    options = NativeServiceOptions(native=True, connect=[f"{MAIL},*.Files.noria.test", DATABASE, MAIL])
    packed = pack_service(project, options.wishes(["python", "app.py"], ""))
    stored = ServiceSettings.of(packed.version, packed.chunks.__getitem__)
    assert stored.destinations == ("*.files.noria.test:443", DATABASE, MAIL)
    assert f"it may connect to *.files.noria.test:443, {DATABASE}, {MAIL}" in packed.lines
    assert pack_service(project, ServiceOptions(["python", "app.py"])).settings.connect is msgspec.UNSET


def test_deploy_refuses_what_cannot_work(project):
    with pytest.raises(CannotHost, match=r"cannot listen on port 5432.*another --port"):
        pack_service(project, ServiceOptions(["python", "app.py"], port=5432, connect=DATABASE))
    with pytest.raises(CannotHost, match=r"--connect: .*only a machine's owner"):
        pack_service(project, ServiceOptions(["python", "app.py"], connect=f"{DATABASE}=127.0.0.1"))
    with pytest.raises(BadArgument, match=r"--connect.*need --native"):
        NativeServiceOptions(connect=[DATABASE]).wishes(["app.py"], "")


@pytest.mark.parametrize(("new", "warnings"), [((), 1), ((MAIL,), 0)])
def test_an_update_without_the_option_warns(new, warnings):
    said = []
    warn_of_omissions(settings_with(DATABASE), settings_with(*new), said.append)
    assert ["repeat --connect" in line for line in said] == [True] * warnings


def test_a_refusal_names_only_what_is_missing_and_fits_its_message():
    refusal = answer_of(f"{DATABASE}=127.0.0.1,private.noria.test", settings_with(DATABASE, MAIL)).refusal
    assert refusal == f"this miner does not allow {MAIL}: its owner can add that to --native-connect"
    longest = [f"{number:02}{'a' * 61}.{'b' * 63}.{'c' * 63}.noria.test:443" for number in range(64)]
    assert "and 56 more" in answer_of("", settings_with(*longest)).refusal


async def test_only_members_that_allow_every_destination_are_chosen(monkeypatch):
    monkeypatch.setattr(consent, "read_members", returning([A, B, C, D, E]))
    monkeypatch.setattr(consent, "read_offers", returning(dict.fromkeys([A, B, C, D, E], PRICE)))
    settings = settings_with(DATABASE, MAIL)
    lists = {A: f"{DATABASE},{MAIL}", B: f"*.noria.test:5432,{MAIL}", C: "*.noria.test", D: DATABASE}

    def members() -> Scripted:
        return Scripted({each: [answer_of(text, settings)] for each, text in lists.items()} | {E: [BUSY]})

    reasons = rf"(?s)nothing was paid.*03: .*{DATABASE},{MAIL}.*04: .*allow {MAIL}.*05: .*--native-connect"
    with pytest.raises(consent.NoHosts, match=reasons):
        await consent.consenting(members(), settings, (), (), print)
    lists[D] = "*.noria.test:5432,*.noria.test:587"
    assert await consent.consenting(members(), settings, (), (), print) == [A, B, D]


@pytest.mark.parametrize("fault", [TimeoutError(), BUSY])
@pytest.mark.parametrize(
    ("present", "is_added"),
    [
        (None, True),
        (settings_with(), True),
        (settings_with(MAIL), True),
        (settings_with(DATABASE, MAIL), False),
        (settings_with("*.noria.test:5432"), False),
    ],
)
async def test_silence_stops_only_an_update_that_adds_destinations(present, is_added, fault):
    hosts = Scripted({A: [YES], B: [YES], C: [fault]})
    hosts.expelled = returning([])
    said = []
    app = SimpleNamespace(hosts=(A, B, C))
    check = consent.check_seated(hosts, app, settings_with(DATABASE), (), said.append, present=present)
    if is_added:
        with pytest.raises(consent.NoHosts, match=rf"must allow {DATABASE}.*nothing has changed.*{C.hex()}"):
            await check
    else:
        await check
        assert ["may be unable to take over" in line for line in said] == [True]
