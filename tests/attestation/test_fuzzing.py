"""No mutation of a quote or its collateral changes the claims, or causes a panic."""

import random
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import fields, replace

import pytest

from noria.attestation.collateral import Collateral
from noria.attestation.outdated import outdated_components
from noria.attestation.quotes import InvalidQuote, read_origin, trim_quote
from tests.attestation.forgeries import piece, with_chain, with_pieces
from tests.attestation.vectors import SAMPLES, inputs, sample
from tests.cases import CASES

PIECES = [field.name for field in fields(Collateral)]
each_format = pytest.mark.parametrize("name", ["real SGX", "real TDX", "tdx TDRelaunchAdvised"])


def mutate(data, dice):
    # Most type and length fields are near the beginning.
    start = dice.randrange(min(len(data), dice.choice([60, 1300, len(data)])))
    size = dice.choice([1, 1, 2, 4, 64])
    other = dice.randrange(len(data))
    new = dice.choice([dice.randbytes(size), bytes(size), b"\xff" * size, data[other : other + size]])
    removed = dice.choice([size] * 6 + [0, 2 * size, len(data)])
    return data[:start] + new + data[start + removed :]


def error_of(function, *arguments):
    try:
        function(*arguments)
    except InvalidQuote as error:
        return error.kind
    return None


@pytest.mark.long
@each_format
def test_a_mutated_quote_is_rejected_or_claims_the_same(name):
    original, dice = inputs()[name], random.Random(name)
    claims = original.verdict()
    for _ in range(200 * CASES):
        case = replace(original, quote=mutate(original.quote, dice))
        verdict = case.verdict()
        # Nobody signs the PEM framing or the quote's copy of the root.
        assert verdict != "panic" if isinstance(verdict, str) else verdict == claims
        assert error_of(read_origin, case.quote) != "panic"
        assert case.quote.startswith(trim_quote(case.quote))


@pytest.mark.long
@each_format
def test_mutated_collateral_is_rejected(name):
    original, dice = inputs()[name], random.Random(name)
    for _ in range(30 * CASES):
        cases = [with_pieces(original, **{part: mutate(piece(original, part), dice)}) for part in PIECES]
        for case in [*cases, replace(original, collateral=mutate(original.collateral, dice))]:
            assert case == original or error_of(case.verify) not in (None, "panic")
            assert error_of(outdated_components, case.quote, case.collateral) != "panic"
            assert error_of(Collateral.decode, case.collateral) in (None, "malformed-collateral")


@each_format
def test_every_prefix_of_a_quote_is_truncated(name):
    case = inputs()[name]
    prefixes = (case.quote[:size] for size in range(1, len(case.quote)))
    assert {replace(case, quote=prefix).verdict() for prefix in prefixes} == {"truncated"}


def test_damaged_json_collateral_has_a_named_error():
    text, dice = (SAMPLES / "sgx_quote_collateral.json").read_bytes(), random.Random(1)
    errors = {error_of(Collateral.from_json, mutate(text, dice)) for _ in range(300 * CASES)}
    assert errors == {None, "malformed-collateral"}
    assert error_of(Collateral.from_json, b'{"a":' + b"[" * 100_000) == "malformed-collateral"


def nested(prefix, depth):
    data = bytes(256)
    for _ in range(depth):
        data = prefix + len(data).to_bytes(2) + data
    return data


def test_deep_nesting_does_not_overflow_a_small_stack():
    case = sample("sgx_quote")
    bombs = (nested(b"\x30\x82", 4000), b'{"a":' + b"[" * 16000)
    cases = [with_pieces(case, **{name: bomb}) for name in PIECES for bomb in bombs]
    cases.append(replace(case, collateral=nested(b"\xf9", 8000)))
    cases.append(with_chain(case, ssl.DER_cert_to_PEM_cert(nested(b"\x30\x82", 1200)).encode()))
    previous = threading.stack_size(256 << 10)
    try:
        with ThreadPoolExecutor(1) as thread:
            errors = set(thread.map(error_of, [case.verify for case in cases]))
    finally:
        threading.stack_size(previous)
    assert not errors & {None, "panic", "too-large"}
