"""``noria enclave check`` on machines that lack one item each."""

import json
import os
import time
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from noria.attestation.quotes import INTEL_ROOT, TEST_ROOT
from noria.attestation.simulated_reports import SimulatedReports
from noria.attestation.simulator import SimulatedMachine
from noria.enclave.image_tools import EnclaveUnavailable
from noria.enclave.machine import plan_launch
from noria.enclave.machine_check import CHECKS, check_machine
from noria.enclave.machine_facts import Machine, check_hardware, check_pccs_setting
from tests.attestation.mock_pccs import MockPccs
from tests.cli.command import assert_one_line_error, noria_here
from tests.enclave.sgx_machine import AESM, EPC, QCNL, SgxMachine, ignore_progress


@pytest.fixture
def sgx(tmp_path, monkeypatch):
    return SgxMachine(tmp_path, monkeypatch)


@pytest.fixture
def pccs():
    with MockPccs(SimulatedMachine()) as server:
        yield server


@contextmanager
def quoting(sgx, pccs, **properties):
    """Build an image, and let a simulated processor quote it."""
    pccs.machine = SimulatedMachine(**{"measurement": sgx.build(2, 8, 32)[0].measurement, **properties})
    with SimulatedReports(sgx.root / "reports", pccs.machine):
        yield


def check(sgx, pccs, root=TEST_ROOT):
    return check_machine(sgx.read(), pccs.url, ignore_progress, root=root)


def first_failure(report):
    result = next(result for result in report.checks if result.status == "fail")
    return result.name, f"{result.detail}: {result.advice}"


def disable_in_bios(sgx):
    sgx.set_processor("fpu")
    sgx.tool("is-sgx-available", "echo 'SGX supported by CPU: true'; exit 2")


@pytest.mark.parametrize(
    ("damage", "name", "words"),
    [
        (lambda sgx: sgx.set_processor("fpu", "AuthenticAMD"), "processor", "use an Intel Xeon"),
        (lambda sgx: sgx.remove("proc/cpuinfo"), "processor", "no Intel SGX"),
        (lambda sgx: sgx.set_processor("hypervisor"), "processor", "machine type with SGX"),
        (lambda sgx: sgx.set_processor("sgx_lc"), "processor", "enable SGX in the BIOS"),
        (disable_in_bios, "BIOS", "SGX is disabled"),
        (lambda sgx: sgx.set_processor("sgx fsgsbase"), "BIOS", "unlock SGX launch control"),
        (lambda sgx: sgx.remove("dev/sgx_enclave"), "driver", "CONFIG_X86_SGX"),
        (lambda sgx: sgx.set_processor("sgx sgx_lc"), "driver", "nofsgsbase"),
        (lambda sgx: sgx.write("proc/mounts", "udev /dev tmpfs rw,noexec 0 0"), "permissions", "remount"),
        (lambda sgx: sgx.remove(AESM), "AESM", "restart aesmd"),
        (lambda sgx: sgx.remove(AESM, "etc/aesmd.conf"), "AESM", "sgx-aesm-service"),
        (lambda sgx: sgx.set_launcher("", "1.8"), "Gramine", "version is 1.8"),
        (lambda sgx: sgx.set_launcher("", "1.90"), "Gramine", "version is 1.90"),
        (lambda sgx: sgx.tool("gramine-manifest", "echo '?'"), "Gramine", "unexpected answer"),
        (lambda sgx: sgx.remove("gramine/runtime/glibc/libc.so.6"), "Gramine", "lacks"),
        (lambda sgx: None, "image", "make enclave"),
    ],
)
def test_the_check_and_the_miner_name_a_missing_item(sgx, pccs, damage, name, words):
    damage(sgx)
    failed, text = first_failure(check(sgx, pccs))
    assert failed == name
    assert words in text
    assert pccs.requests == []
    with pytest.raises(EnclaveUnavailable, match=words):
        plan_launch(1, sgx.read())


@pytest.mark.parametrize(("group", "advice"), [("sgx", "usermod -aG sgx"), ("root", "udev rule")])
def test_a_forbidden_device_names_the_group_to_join(sgx, monkeypatch, group, advice):
    machine = sgx.read()
    # File modes would not stop a test that runs as root.
    monkeypatch.setattr(os, "access", lambda *_: False)
    monkeypatch.setattr("grp.getgrgid", lambda _: SimpleNamespace(gr_name=group))
    *_, result = check_hardware(machine)
    assert (result.name, result.status) == ("permissions", "fail")
    assert advice in result.advice


def test_the_encrypted_memory_comes_from_linux_or_else_from_gramine(sgx):
    assert sgx.read().epc_bytes == 16 << 30
    sgx.remove(EPC.format(0), EPC.format(1))
    *_, unknown = check_hardware(sgx.read())
    sgx.tool("is-sgx-available", "echo 'EPC size: 0x5d00000'")
    *_, small = check_hardware(sgx.read())
    assert unknown.status == small.status == "warn"
    assert "unknown" in unknown.detail
    assert "93 MiB" in small.detail


@pytest.mark.parametrize(
    ("text", "ending"),
    [
        ('\ufeff{\r\n// "a\r\n/* b */ "pccs_url": "https://me:secret@localhost/?secret"}', "from localhost"),
        ('{"local_pck_url": "http://localhost/"}', "from localhost"),
        ("# old format\nPCCS_URL=https://localhost:8081/\n", "from localhost"),
        ('{\n// "pccs_url": "https://localhost/"\n}', "names no PCCS"),
        ('{"pccs_url": "localhost:8081"}', "names no PCCS"),
        ('{"pccs_url": "https://localhost" "retry_times": 6}', "malformed"),
        ("[]", "malformed"),
        pytest.param("[" * 100_000, "malformed", id="deep"),
        ("", "unreadable"),
    ],
)
def test_the_pccs_setting_is_read_in_both_formats(sgx, text, ending):
    sgx.write(QCNL, text)
    result = check_pccs_setting(sgx.read())
    assert result.detail.endswith(ending)
    assert (result.status == "ok") == ("localhost" in ending)


def test_a_local_pccs_must_listen_unless_only_the_cache_is_used(sgx):
    sockets = "sl local_address rem_address st\n 0: 0100007F:{:04X} 00000000:0000 0A 00000000:00000000\n"
    sgx.write("proc/net/tcp", sockets.format(8081))
    assert check_pccs_setting(sgx.read()).status == "ok"
    sgx.write("proc/net/tcp", sockets.format(22))
    assert "nothing listens on port 8081" in check_pccs_setting(sgx.read()).detail
    sgx.write(QCNL, '{"local_cache_only": true}')
    assert check_pccs_setting(sgx.read()).status == "ok"


@pytest.mark.long
@settings(suppress_health_check=list(HealthCheck))
@given(
    st.lists(st.sampled_from([b'{"pccs_url":', b"PCCS_URL=", b"http://[", b'"', b"/*", b"}"]) | st.binary())
)
def test_any_setting_is_accepted_or_gets_advice(sgx, pieces):
    (sgx.root / QCNL).write_bytes(b"".join(pieces))
    result = check_pccs_setting(Machine(sgx.root, "", "", frozenset(), False, 0))
    assert (result.status == "ok") != bool(result.advice)


@pytest.mark.slow
def test_the_early_set_names_the_component_to_update(sgx, pccs):
    pccs.outdated_early = True
    with quoting(sgx, pccs):
        report = check(sgx, pccs)
    assert not report.failed
    assert (report.checks[-1].name, report.checks[-1].status) == ("next TCB", "warn")
    assert "microcode has version" in report.checks[-1].advice


@pytest.mark.long
@pytest.mark.parametrize(
    ("properties", "name", "words"),
    [
        ({"status": "OutOfDate"}, "TCB", "update the BIOS"),
        ({"status": "ConfigurationNeeded"}, "TCB", "reject by default"),
        ({"status": "SWHardeningNeeded", "advisories": ("INTEL-SA-00334",)}, "TCB", "no defence against"),
        ({"revoked": True}, "collateral", "register the machine with Intel"),
        ({"debug": True}, "collateral", "make enclave"),
        ({"measurement": bytes(32)}, "collateral", "another image"),
    ],
)
def test_a_quote_that_requesters_reject_fails(sgx, pccs, properties, name, words):
    with quoting(sgx, pccs, **properties):
        failed, text = first_failure(check(sgx, pccs))
    assert failed == name
    assert words in text


@pytest.mark.long
def test_foreign_expired_and_missing_collateral_fail(sgx, pccs):
    with quoting(sgx, pccs):
        assert "production processor" in first_failure(check(sgx, pccs, INTEL_ROOT))[1]
        pccs.collateral = pccs.machine.collateral(int(time.time()) - 31 * 86_400)
        assert "expired" in first_failure(check(sgx, pccs))[1]
        pccs.overrides["tcb"] = lambda request: request.reply(b"", status=503)
        assert "HTTP 503" in first_failure(check(sgx, pccs))[1]


@pytest.mark.slow
def test_an_enclave_without_a_quote_fails(sgx, pccs):
    sgx.build()
    sgx.write("reports/user_report_data", "")
    for quote in ("", "garbage"):
        sgx.write("reports/quote", quote)
        failed, text = first_failure(check(sgx, pccs))
        assert failed == "quote"
        assert "restart aesmd" in text
    sgx.set_launcher("echo no memory >&2; exit 3")
    assert "status 3 (no memory)" in first_failure(check(sgx, pccs))[1]
    assert pccs.requests == []


@pytest.fixture
def command(sgx, pccs, monkeypatch, capsys):
    monkeypatch.setattr(Machine, "read", partial(Machine.read, sgx.root))
    monkeypatch.setattr("noria.attestation.download.INTEL_PCS", pccs.url + "/default")
    monkeypatch.setattr("noria.cli.enclave.check.check_machine", partial(check_machine, root=TEST_ROOT))
    return partial(noria_here, capsys, "enclave", "check", "--pccs", pccs.url)


@pytest.mark.long
def test_a_complete_machine_is_ready(sgx, pccs, command):
    with quoting(sgx, pccs):
        outcome, text = command("--json"), command().stdout
    report = json.loads(outcome.stdout)
    assert (outcome.returncode, report["ready"], report["skipped"]) == (0, True, [])
    assert tuple(result["name"] for result in report["checks"]) == CHECKS
    assert [result["name"] for result in report["checks"] if result["status"] != "ok"] == ["image"]
    assert [image["units"] for image in report["images"]] == [1, 5]
    assert report["quote"]["code"] == report["images"][0]["code"]
    assert f"Platform: 0x{pccs.machine.platform.hex()}" in text
    assert "Gramine is starting" in outcome.stderr


def test_a_machine_without_sgx_starts_and_contacts_nothing(sgx, pccs, command):
    sgx.build()
    sgx.set_launcher('touch "$home/started"')
    sgx.set_processor("fpu")
    outcome = command()
    assert outcome.returncode == 1
    for words in ("not ready", "never run on hardware", "BIOS, driver, permissions, EPC, units, quote"):
        assert words in outcome.stdout
    assert pccs.requests == []
    assert not (sgx.root / "started").exists()


def test_a_bad_address_is_refused_at_once(command):
    assert_one_line_error(command("--pccs", "no address"), 2, "PCCS address is invalid")
