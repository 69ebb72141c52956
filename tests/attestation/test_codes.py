"""The release's list of accepted enclave codes."""

import msgspec
import pytest

from noria.attestation.codes import parse_codes, release_codes
from noria.attestation.identities import SIMULATED_CODE

ENTRY = f'images = [{{ code = "0x{"ab" * 32}", size_gib = 8, commit = "{"c" * 40}", built_with = "Rust" }}]'


def test_the_release_never_accepts_the_simulator():
    assert SIMULATED_CODE not in release_codes()


def test_an_entry_gives_its_code():
    assert parse_codes(ENTRY) == {b"\xab" * 32}


@pytest.mark.parametrize("edit", [("0xab", "0x"), ("c" * 40, "main"), (', built_with = "Rust"', "")])
def test_an_entry_that_cannot_be_rebuilt_is_refused(edit):
    with pytest.raises(msgspec.ValidationError):
        parse_codes(ENTRY.replace(*edit))
