"""The Rust code agrees with a second implementation, which agrees with published vectors."""

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from eth_hash.auto import keccak
from eth_keys.datatypes import Signature
from hypothesis import example, given, settings
from hypothesis import strategies as st

from noria._core import FUEL_MAX, hpke_open, hpke_public, hpke_seal
from noria.attestation.identities import report_data
from noria.market.messages import BLOB_BYTES_MAX
from noria.work.units import sealing
from noria.work.units.ids import blob_id
from noria.work.units.sealing import JobKey, SealBroken, rounded_fuel, run_signer, sealed_part_bytes
from tests.cases import CASES
from tests.work.enclave import reference
from tests.work.enclave.host import BLOCK, CHAIN, FUEL, JOB, MINER, script

KEY = JobKey(bytes(range(32)))
UNIT = b"u" * 32
RECIPIENT = {"genesis_root": CHAIN, "job": JOB, "signer": b"s" * 20, "program": b"p" * 32}


def test_the_reference_passes_rfc_5869_case_3():
    expected = "8da4e775a563c18f715f802a063c5a31b8a11f5c5ee1879ec3454e5f3c738d2d"
    assert reference.derive(b"\x0b" * 22, b"").hex() == expected


def test_the_reference_passes_rfc_8452_appendix_c_3():
    text = bytes(16) + bytes.fromhex("4db923dc793ee6497c76dcc03a98e108")
    expected = "f3f80f2cf0cb2dd9c5984fcda908456cc537703b5ba70324a6793a7bf218d3ea" + "ff" * 4 + "00" * 12
    assert reference.encrypt(bytes(32), text).hex() == expected


def test_the_reference_passes_rfc_9180_appendix_a_2_1():
    private = bytes.fromhex("8057991eef8f1f1af18f4a9491d16a1ce333f695d4db8e38da75975c4478e0fb")
    message = bytes.fromhex(
        "1afa08d3dec047a643885163f1180476fa7ddb54c6a8029ea33f95796bf2ac4a"
        "1c5250d8034ec2b784ba2cfd69dbdb8af406cfe3ff938e131f0def8c8b60b4db21993c62ce81883d2dd1b51a28"
    )
    text = reference.hpke_open(
        X25519PrivateKey.from_private_bytes(private), b"Ode on a Grecian Urn", message, b"Count-0"
    )
    assert text == b"Beauty is truth, truth beauty"


@settings(max_examples=30 * CASES)
@given(st.lists(st.integers(0, 200_000), max_size=4), st.integers(0, 2**64 - 1))
@example([0, 4088, 4089, 65_528, 65_529], 1)
def test_parts_equal_those_of_the_reference(sizes, fuel):
    data = [bytes([index + 1]) * size for index, size in enumerate(sizes)]
    parts = KEY.seal_unit(data, fuel)
    ids = [part[:16] for part in parts]
    assert b"".join(parts) == reference.unit(KEY.secret, map(reference.padded, data), fuel, ids)
    assert list(map(len, parts)) == [*map(sealed_part_bytes, sizes), sealing.CLOSING_PART_BYTES]


def test_equal_data_gives_unrelated_parts():
    assert len({KEY.seal_part(b"same")[20:36] for _ in range(20)}) == 20


def test_the_reference_opens_a_wrapped_key():
    private = X25519PrivateKey.generate()
    wrapped = KEY.wrap(private.public_key().public_bytes_raw(), **RECIPIENT)
    assert len(wrapped) == sealing.WRAPPED_KEY_BYTES
    assert reference.hpke_open(private, reference.key_info(**RECIPIENT), wrapped) == KEY.secret


@pytest.mark.long
@given(st.binary(min_size=32, max_size=32), st.binary(), st.binary())
def test_hpke_agrees_with_the_reference(secret, info, text):
    private, public = X25519PrivateKey.from_private_bytes(secret), hpke_public(secret)
    assert public == private.public_key().public_bytes_raw()
    assert reference.hpke_open(private, info, hpke_seal(public, info, text)) == text
    assert hpke_open(secret, info, reference.hpke_seal(public, info, text)) == text


def test_hpke_refuses_other_keys_contexts_and_bytes():
    message = hpke_seal(hpke_public(UNIT), b"info", b"text")
    for arguments in [
        (KEY.secret, b"info", message),
        (UNIT, b"other", message),
        *((UNIT, b"info", data) for data in (message[::-1], *(message[:end] for end in range(len(message))))),
    ]:
        with pytest.raises(ValueError, match="does not open"):
            hpke_open(*arguments)
    with pytest.raises(ValueError, match="X25519"):
        hpke_seal(bytes(32), b"", b"")
    with pytest.raises(ValueError, match="32 bytes"):
        hpke_public(b"short")


@pytest.mark.parametrize("seal_key", [b"", bytes(32), b"\1" + bytes(31), b"k" * 33])
def test_no_key_is_wrapped_for_a_weak_seal_key(seal_key):
    with pytest.raises(SealBroken, match="X25519"):
        KEY.wrap(seal_key, **RECIPIENT)


def test_the_reference_can_hire_an_enclave(host):
    keys = host.quote()
    named = report_data(CHAIN, MINER, keys.signer, keys.seal_key, BLOCK)
    assert ((host.folder / "user_report_data").read_bytes(), keys.quote) == (named, b"quote")
    info = reference.key_info(CHAIN, JOB, keys.signer, host.program.id)
    host.admit(reference.hpke_seal(keys.seal_key, info, KEY.secret))
    unit = reference.unit(
        KEY.secret, map(reference.padded, [script(output=6, log=3), b"sec", b"", b"ret"]), FUEL
    )
    done, unit_id = host.run(unit), host.unit_id(unit)
    assert done.output == reference.result(KEY.secret, b"output", unit_id, b"secret")
    assert done.log == reference.result(KEY.secret, b"log", unit_id, b"sec")
    ids = (CHAIN, unit_id, blob_id(done.output))
    digest = keccak(b"noria/run/1" + b"".join(ids) + b"\0" + done.fuel.to_bytes(8))
    assert (
        Signature(done.signature).recover_public_key_from_msg_hash(digest).to_canonical_address()
        == keys.signer
    )
    assert run_signer(*ids, 0, done.fuel, done.signature) == keys.signer
    assert run_signer(*ids, 1, done.fuel, done.signature) != keys.signer
    assert run_signer(*ids, 0, done.fuel, b"") is None


def test_a_result_opens_only_unchanged_and_in_its_place():
    output = reference.result(KEY.secret, b"output", UNIT, b"value")
    assert KEY.unseal_output(UNIT, output) == b"value"
    for unseal, unit_id, data in [
        (KEY.unseal_log, UNIT, output),
        (KEY.unseal_output, bytes(32), output),
        (JobKey.generate().unseal_output, UNIT, output),
        *((KEY.unseal_output, UNIT, data) for data in (b"", output[:-1], output + b"\0", output[::-1])),
    ]:
        with pytest.raises(SealBroken):
            unseal(unit_id, data)


@pytest.mark.parametrize(
    "text", [b"short", bytes(8), b"\xff" * 4096, (4089).to_bytes(8) + bytes(4088)], ids=len
)
def test_an_authentic_text_with_a_wrong_size_is_refused(text):
    with pytest.raises(SealBroken, match="format"):
        KEY.unseal_output(UNIT, reference.encrypt(reference.derive(KEY.secret, b"output" + UNIT), text))


def test_the_largest_part_fits_in_a_blob():
    assert sealed_part_bytes(sealing.DATA_BYTES_MAX) <= BLOB_BYTES_MAX
    with pytest.raises(ValueError, match="62 MiB"):
        KEY.seal_part(bytes(sealing.DATA_BYTES_MAX + 1))


@given(st.integers(0, FUEL_MAX), st.integers(0, 2**63))
def test_fuel_is_the_next_step_within_the_limit(fuel, spare):
    step = min(digits << shift for digits in range(16) for shift in range(64) if digits << shift >= fuel)
    assert rounded_fuel(fuel, fuel + spare) == min(step, fuel + spare, FUEL_MAX)
    assert step * 8 <= fuel * 9


def test_a_key_hides_its_secret():
    assert repr(KEY) == "JobKey()"
    with pytest.raises(ValueError, match=r"32 bytes, not 6$"):
        JobKey(b"secret")
