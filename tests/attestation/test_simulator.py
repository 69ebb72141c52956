"""The simulator's settings reach the claims, and its FIFOs behave like Gramine's files."""

import os
import select
import time

import pytest

from noria.attestation.identities import SIMULATED_CODE
from noria.attestation.quotes import KINDS, STATUSES, TEST_ROOT, verify_quote
from noria.attestation.simulated_reports import SimulatedReports
from noria.attestation.simulator import SimulatedMachine
from tests.attestation.forgeries import DATA, simulated

MACHINE = SimulatedMachine()


@pytest.mark.parametrize("kind", KINDS)
def test_settings_reach_the_claims(kind):
    machine = SimulatedMachine(kind=kind, seed=b"other", measurement=b"m" * 32)
    collateral = machine.collateral(0, lifetime_seconds=50, evaluation=3)
    claims = verify_quote(machine.quote(DATA), collateral, 10, root=TEST_ROOT)
    assert (claims.kind, claims.report_data, claims.simulated) == (kind, DATA, True)
    assert (claims.issued, claims.expires, claims.evaluation) == (0, 50, 3)
    assert claims.code == machine.code != SIMULATED_CODE
    assert claims.platform == machine.platform != MACHINE.platform
    assert simulated(kind=kind, debug=True).verdict() == "debug"
    assert simulated(kind=kind, revoked=True).verdict() == "revoked-certificate"


@pytest.mark.parametrize("status", STATUSES)
def test_every_status_can_be_simulated(status):
    assert simulated(kind="tdx", status=status).verify().status == status


def test_the_defaults_are_valid_now():
    claims = verify_quote(MACHINE.quote(DATA), MACHINE.collateral(), int(time.time()), root=TEST_ROOT)
    assert (claims.status, claims.code) == ("UpToDate", SIMULATED_CODE)


@pytest.mark.parametrize(
    "settings", [{"kind": "sev"}, {"status": "Fine"}, {"status": "TDRelaunchAdvised"}, {"measurement": b""}]
)
def test_impossible_settings_are_refused(settings):
    with pytest.raises(ValueError, match=next(iter(settings))):
        SimulatedMachine(**settings)


def ask(folder, report_data):
    (folder / "user_report_data").write_bytes(report_data)
    return (folder / "quote").read_bytes()


def test_each_request_gets_its_own_quote(tmp_path):
    with SimulatedReports(tmp_path / "new", MACHINE) as reports:
        for number in range(10):
            reports.machine = SimulatedMachine(seed=bytes([number]))
            assert ask(reports.folder, bytes([number]) * 64) == reports.machine.quote(bytes([number]) * 64)
    assert list(reports.folder.iterdir()) == []


def test_short_and_abandoned_requests_do_not_disturb_the_next(tmp_path):
    with SimulatedReports(tmp_path, MACHINE):
        assert ask(tmp_path, b"short") == b""
        (tmp_path / "user_report_data").write_bytes(bytes(64))
        assert ask(tmp_path, DATA) == MACHINE.quote(DATA)
        (tmp_path / "user_report_data").write_bytes(bytes(64))


def test_files_from_an_earlier_run_are_replaced(tmp_path):
    os.mkfifo(tmp_path / "quote")
    (tmp_path / "user_report_data").write_bytes(b"old")
    with SimulatedReports(tmp_path, MACHINE):
        assert ask(tmp_path, DATA) == MACHINE.quote(DATA)


def test_closing_releases_a_waiting_reader(tmp_path):
    with SimulatedReports(tmp_path, MACHINE):
        reader = os.open(tmp_path / "quote", os.O_RDONLY | os.O_NONBLOCK)
        events = select.poll()
        events.register(reader)
        assert events.poll(0) == []
    assert events.poll(60_000) == [(reader, select.POLLHUP)]
    os.close(reader)
