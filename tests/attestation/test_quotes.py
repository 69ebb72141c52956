"""The verifier's verdicts and claims."""

import json
import pickle
import re
from dataclasses import replace
from hashlib import sha256
from pathlib import Path

import pytest

from noria.attestation.identities import code_id, report_data
from noria.attestation.outdated import outdated_components
from noria.attestation.quotes import (
    FRESH_SECONDS,
    INTEL_ROOT,
    STATUSES,
    TEST_ROOT,
    InvalidQuote,
    is_simulated,
    is_test_root,
    trim_quote,
)
from noria.attestation.simulator import PCK_AUTHORITY, ROOT
from noria.primitives.hashes import keccak256
from tests.attestation.forgeries import DAY, ISSUED, piece, reissue, simulated, with_pieces
from tests.attestation.vectors import SAMPLES, inputs, sample, seconds, verdicts


@pytest.mark.parametrize("name", verdicts())
def test_committed_vectors_keep_their_verdicts(name):
    assert inputs()[name].verdict() == verdicts()[name]


def test_every_status_and_kind_of_error_has_a_vector():
    source = "".join(path.read_text() for path in Path(__file__).parents[2].glob("crates/attestation/src/*"))
    kinds = set(re.findall(r'(?:::new\(|\],)\s*"([a-z-]+)",', source))
    covered = {verdict if isinstance(verdict, str) else verdict["status"] for verdict in verdicts().values()}
    # No known input causes a panic, so the crate tests that case itself.
    assert covered == {*kinds, *STATUSES} - {"panic"}


def test_the_roots_never_change():
    assert (
        sha256(INTEL_ROOT).hexdigest() == "44a0196b2b99f889b8e149e95b807a350e7424964399e885a7cbb8ccfab674d3"
    )
    assert ROOT.certify(ROOT) == TEST_ROOT == inputs()["first second"].root


def test_the_test_root_is_recognised_by_its_key():
    assert is_test_root(PCK_AUTHORITY.certify(ROOT))
    assert not is_test_root(INTEL_ROOT)
    assert is_simulated(simulated().quote)
    assert not is_simulated(sample("sgx_quote").quote)


def test_claims_of_a_real_sgx_quote():
    case = sample("sgx_quote")
    claims = case.verify()
    assert claims.code == keccak256(b"noria/code/1\0" + case.quote[112:144])
    assert claims.report_data == case.quote[368:432]
    assert claims.advisories == ("INTEL-SA-00289", "INTEL-SA-00615")
    assert claims.issued == seconds(json.loads(piece(case, "qe_identity"))["issueDate"])
    assert not claims.simulated


def test_the_code_of_a_tdx_guest_covers_its_runtime_registers():
    case = sample("tdx_quote")
    assert case.verify().code == code_id("tdx", case.quote[184:232] + case.quote[376:568])


@pytest.mark.parametrize("name", ["tcb_info", "qe_identity", "pck_crl"])
def test_one_old_piece_makes_the_collateral_stale(name):
    issued, expires = ISSUED - 6 * DAY, ISSUED + 2 * DAY
    if name == "pck_crl":
        case = with_pieces(simulated(), pck_crl=PCK_AUTHORITY.revocation_list(issued, expires))
    else:
        case = reissue(simulated(), name, issueDate="2025-12-26T00:00:00Z", nextUpdate="2026-01-03T00:00:00Z")
    claims = case.verify(max_age_seconds=FRESH_SECONDS)
    assert (claims.issued, claims.expires) == (issued, expires)
    with pytest.raises(InvalidQuote, match="days old") as caught:
        replace(case, at=case.at + 1).verify(max_age_seconds=FRESH_SECONDS)
    assert pickle.loads(pickle.dumps(caught.value)).kind == "stale"


def test_the_root_revocation_list_counts_only_for_the_expiry():
    claims = with_pieces(simulated(), root_crl=ROOT.revocation_list(0, ISSUED + 2 * DAY)).verify()
    assert (claims.issued, claims.expires) == (ISSUED, ISSUED + 2 * DAY)


@pytest.mark.parametrize("name", ["tcb_info", "qe_identity"])
def test_the_lower_evaluation_number_counts(name):
    assert reissue(simulated(), name, tcbEvaluationDataNumber=5).verify().evaluation == 5


@pytest.mark.parametrize("at", [-1, 2**64])
def test_a_time_out_of_range_is_named(at):
    assert replace(sample("sgx_quote"), at=at).verdict() == "time"


def test_text_in_the_collateral_does_not_reach_the_error():
    with pytest.raises(InvalidQuote, match=r"^the collateral is damaged: download it again$"):
        reissue(simulated(), "tcb_info", version="CertRevoked \x1b[2J").verify()


def test_trimming_removes_only_zeros_after_the_end():
    padded = (SAMPLES / "tdx_quote").read_bytes()
    assert trim_quote(padded) == padded[:-70]
    for unchanged in (padded[:-70], padded + b"\1", padded[:100], b""):
        assert trim_quote(unchanged) == unchanged


def test_report_data_has_fixed_fields():
    values = [bytes([number]) * size for number, size in enumerate((32, 20, 20, 32, 32))]
    assert report_data(*values) == keccak256(b"noria/enclave/1" + b"".join(values[:4])) + values[4]
    with pytest.raises(ValueError, match="21, 19"):
        report_data(bytes(32), bytes(21), bytes(19), bytes(32), bytes(32))


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("real SGX", None),
        ("real TDX", None),
        ("sgx SWHardeningNeeded", None),
        ("sgx OutOfDate", "the microcode has version 3 but needs version 4: update the BIOS"),
        ("sgx Revoked", "the microcode"),
        ("tdx TDRelaunchAdvised", "the TDX module has version 3 but needs version 4"),
        ("real TDX below all levels", "(SEAMLDR) has version 3 but needs version 5"),
    ],
)
def test_the_outdated_component_is_named(name, advice):
    found = outdated_components(inputs()[name].quote, inputs()[name].collateral)
    assert [advice in line for line in found] == ([True] if advice else []), found


def test_an_outdated_quoting_enclave_is_named():
    levels = json.loads(piece(simulated(), "qe_identity"))["tcbLevels"]
    levels[0]["tcb"]["isvsvn"] = 9
    case = reissue(simulated(), "qe_identity", tcbLevels=levels)
    assert case.verify().status == "OutOfDate"
    (advice,) = outdated_components(case.quote, case.collateral)
    assert advice.startswith("the quoting enclave has version 8 but needs version 9")


def test_foreign_collateral_gives_no_advice():
    with pytest.raises(InvalidQuote, match="another kind of machine"):
        outdated_components(simulated().quote, sample("sgx_quote").collateral)


def test_tcb_info_of_a_retired_api_is_named_by_its_version():
    case = simulated()
    info = json.loads(piece(case, "tcb_info"))
    old = {"version": 2} | {name: info[name] for name in ("issueDate", "nextUpdate", "fmspc", "tcbLevels")}
    with pytest.raises(InvalidQuote, match="TCB info has version 2, but version 3 is needed"):
        with_pieces(case, tcb_info=json.dumps(old, separators=(",", ":")).encode()).verify()
