"""``noria enclave verify`` accepts real quotes and explains each rejection."""

import base64
import json

import pytest

from noria.attestation.quotes import SIMULATED_NOTICE
from noria.attestation.simulator import SimulatedMachine
from noria.cli.enclave.verify import parse_time
from noria.enclave.quote_files import read_collateral, read_quote
from noria.primitives.errors import BadArgument
from tests.attestation.mock_pccs import MockPccs
from tests.attestation.vectors import SAMPLES, inputs, sample, verdicts
from tests.cli.command import assert_one_line_error, noria_here

SGX = sample("sgx_quote")
JULY = 1_751_328_000


@pytest.fixture
def verify(capsys):
    return lambda *arguments: noria_here(capsys, "enclave", "verify", *arguments)


def files(name):
    return SAMPLES / name, "--collateral", SAMPLES / f"{name}_collateral.json"


def saved(folder, case):
    (folder / "quote").write_bytes(case.quote)
    (folder / "collateral").write_bytes(case.collateral)
    return folder / "quote", "--collateral", folder / "collateral", "--at", case.at


def test_the_public_samples_were_valid(verify):
    text = verify(*files("sgx_quote"), "--at", "2025-07-01")
    assert text.returncode == 0
    for words in (
        "valid at 2025-07-01 00:00:00 UTC\n",
        "refuse this by default",
        "INTEL-SA-00615",
        "too old",
    ):
        assert words in text.stdout
    values = json.loads(verify(*files("tdx_quote"), "--at", "2025-07-01", "--json").stdout)
    assert values == {"valid": True, "at": JULY, "outdated": [], **verdicts()["real TDX"]}


def test_expired_collateral_shows_its_period(verify):
    outcome = verify(*files("sgx_quote"), "--at", "2026-12-01")
    assert_one_line_error(outcome, 1, "from 2025-06-19 10:56:11 UTC until 2025-07-19", "--at")


def test_a_rejected_machine_learns_what_to_update(verify):
    assert_one_line_error(verify(*files("tdx_quote_outdated"), "--at", "2026-03-01"), 1, "but needs version")


@pytest.mark.parametrize(
    "name", ["empty quote", "last byte missing", *(name for name in verdicts() if name.startswith("forged"))]
)
def test_a_forgery_has_a_specific_error(verify, tmp_path, name):
    outcome = verify(*saved(tmp_path, inputs()[name]), "--json")
    values = json.loads(outcome.stdout)
    assert (values["valid"], values["error"]) == (False, verdicts()[name])
    assert_one_line_error(outcome, 1, values["message"])


def test_a_simulated_quote_needs_a_flag_and_says_so(verify, tmp_path):
    arguments = saved(tmp_path, inputs()["sgx OutOfDate"])
    assert_one_line_error(verify(*arguments), 1, SIMULATED_NOTICE, "--simulated")
    outcome = verify(*arguments, "--simulated")
    assert outcome.returncode == 0
    assert SIMULATED_NOTICE in outcome.stdout
    assert "the microcode has version 3" in outcome.stdout


def test_collateral_can_come_from_a_pccs(verify, tmp_path):
    with MockPccs(SimulatedMachine()) as pccs:
        (tmp_path / "quote").write_bytes(pccs.machine.quote(bytes(64)))
        values = json.loads(verify(tmp_path / "quote", "--pccs", pccs.url, "--simulated", "--json").stdout)
    assert (values["valid"], values["simulated"]) == (True, True)


def test_usage_errors_are_explained(verify, tmp_path):
    quote, flag, collateral = files("sgx_quote")
    assert_one_line_error(verify(quote), 2, "--collateral FILE")
    assert_one_line_error(verify(collateral, flag, quote), 2, "is not a quote")
    assert_one_line_error(verify(tmp_path / "missing", flag, collateral), 2, "No such file")


@pytest.mark.parametrize(
    "save",
    [
        bytes,
        base64.encodebytes,
        lambda data: f"0x{data.hex()}\n".encode(),
        lambda data: f'"0x{data.hex()}"'.encode("utf-16"),
        lambda data: data.hex("\n", 30).upper().replace("\n", "\r\n").encode("utf-8-sig"),
    ],
)
def test_files_are_read_as_people_save_them(tmp_path, save):
    for read, data in ((read_quote, SGX.quote), (read_collateral, SGX.collateral)):
        (tmp_path / "file").write_bytes(save(data))
        assert read(tmp_path / "file") == data


@pytest.mark.parametrize(("digits", "reason"), [(3, "odd number"), (2 << 20, "larger than 1 MiB")])
def test_unusable_files_are_refused(tmp_path, digits, reason):
    (tmp_path / "file").write_text("0" * digits)
    with pytest.raises(BadArgument, match=reason):
        read_quote(tmp_path / "file")


def test_times_are_read_as_people_type_them():
    dates = ["2025-07-01", "20250701", "2025-7-1", "2025/07/01 0:00", "1 July 2025", "Jul 1, 2025"]
    clocks = ["2025-07-01t00:00z", "2025-07-01 00:00:00 UTC", "2025-07-01 02:00:00 +0200"]
    for text in [*dates, *clocks, f" {JULY}\n", f"@{JULY}", f"{JULY}.5"]:
        assert parse_time(text) == JULY, text
    assert parse_time("Now") is None


@pytest.mark.parametrize("text", ["", "2025", "01/07/2025", "2025-02-30", "1969-12-31", f"{JULY}000", "-1"])
def test_unclear_times_are_refused(text):
    with pytest.raises(BadArgument, match="write 2025-07-01"):
        parse_time(text)
