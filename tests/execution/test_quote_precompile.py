"""The quote precompile's input, output and gas."""

import random
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from noria._core import Engine
from noria.attestation.quotes import INTEL_ROOT, KINDS, STATUSES, TEST_ROOT
from noria.attestation.simulator import SimulatedMachine
from noria.execution.spec.chain_spec import ChainSpec, dev_spec
from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.execution.system_contracts import QUOTE_PRECOMPILE
from tests.attestation.vectors import inputs, verdicts
from tests.cases import CASES
from tests.contracts.enclaves import MACHINE, with_enclaves
from tests.execution.precompile_calls import intrinsic, precompile

ISSUED = 1_750_000_000
REPORT_DATA = bytes(range(64))
INVALID = bytes(32)


@pytest.fixture
def spec() -> ChainSpec:
    return with_enclaves(dev_spec([], 1))


def framed(quote: bytes, collateral: bytes, time: int = ISSUED) -> bytes:
    return time.to_bytes(8) + len(quote).to_bytes(4) + quote + collateral


def words(*numbers: int) -> bytes:
    return b"".join(number.to_bytes(32) for number in numbers)


def verdict(engine: Engine, data: bytes) -> bytes:
    result = precompile(engine, QUOTE_PRECOMPILE, data)
    assert result.status == "success"
    return result.output


@pytest.mark.parametrize(("number", "kind"), [(0, "sgx"), (1, "tdx")])
def test_a_valid_quote_gives_ten_words(engine: Engine, number: int, kind: str) -> None:
    machine = SimulatedMachine(kind=kind, status="OutOfDate")
    evidence = machine.quote(REPORT_DATA), machine.collateral(ISSUED, lifetime_seconds=100, evaluation=23)
    claims = (
        words(1, number, 4) + machine.code + REPORT_DATA + machine.platform + words(23, ISSUED, ISSUED + 100)
    )
    assert verdict(engine, framed(*evidence)) == claims
    for time in 0, ISSUED - 1, ISSUED + 101, 2**63, 2**64 - 1:
        assert verdict(engine, framed(*evidence, time)) == INVALID


@pytest.mark.parametrize("root", [INTEL_ROOT, TEST_ROOT], ids=["real", "simulated"])
@pytest.mark.parametrize("factor", [1, 2], ids=["enclaves", "handover"])
def test_each_vector_has_its_verdict(spec: ChainSpec, engine_path: Path, root: bytes, factor: int) -> None:
    if factor == 2:
        spec = replace(spec, forks=FORKS_AT_GENESIS)
    genesis, lengths = replace(spec, simulated_enclaves=root == TEST_ROOT).engine_json(), set()
    with closing(Engine(str(engine_path), genesis, sync=False)) as engine:
        for name, case in inputs().items():
            data, claims, expected = framed(case.quote, case.collateral, case.at), verdicts()[name], INVALID
            if case.root != root or len(data) > factor * 32_768:
                continue
            if isinstance(claims, dict) and len(case.collateral) <= factor * 24_576:
                expected = (
                    words(1, KINDS.index(claims["kind"]), STATUSES.index(claims["status"]))
                    + b"".join(bytes.fromhex(claims[key][2:]) for key in ("code", "report_data", "platform"))
                    + words(claims["evaluation"], claims["issued"], claims["expires"])
                )
            assert verdict(engine, data) == expected, name
            lengths.add(len(expected))
    assert lengths == {32, 320}


def test_a_wrong_quote_length_is_an_invalid_quote(engine: Engine) -> None:
    quote = MACHINE.quote(REPORT_DATA)
    data = framed(quote, MACHINE.collateral(ISSUED))
    for length in 0, len(quote) - 1, len(quote) + 1, len(data), 2**32 - 1:
        assert verdict(engine, data[:8] + length.to_bytes(4) + data[12:]) == INVALID


def test_damaged_input_never_gives_other_claims(engine: Engine) -> None:
    data, rng = framed(MACHINE.quote(REPORT_DATA), MACHINE.collateral(ISSUED)), random.Random(1)
    valid = verdict(engine, data)
    for _ in range(50 * CASES):
        at = rng.randrange(12, len(data))
        assert verdict(engine, data[:at]) == INVALID
        assert verdict(engine, data[:at] + rng.randbytes(1) + data[at + 1 :]) in (valid, INVALID)


@pytest.mark.parametrize(
    ("spec", "limit"),
    [(with_enclaves(dev_spec([], 1)), 32_768), (replace(dev_spec([], 1), forks=FORKS_AT_GENESIS), 65_536)],
)
def test_the_input_has_12_bytes_to_the_forks_limit(engine: Engine, limit: int) -> None:
    for length in 12, limit:
        assert verdict(engine, bytes(length)) == INVALID
    for length in 0, 11, limit + 1:
        assert precompile(engine, QUOTE_PRECOMPILE, bytes(length)).status == "halt"


@pytest.mark.parametrize(("length", "price"), [(32, 150_006), (33, 150_012), (3_200, 150_600)])
def test_the_price_grows_by_the_word(engine: Engine, length: int, price: int) -> None:
    data = bytes(length)
    gas = intrinsic(data) + price
    assert precompile(engine, QUOTE_PRECOMPILE, data).gas_used == gas
    assert precompile(engine, QUOTE_PRECOMPILE, data, gas - 1).error == "out of gas"
