"""The error that lists why miners cannot run a call."""

from noria.native.client.search import no_machine
from noria.primitives.types import Address


def test_the_miners_stay_apart_if_the_error_prints_as_one_line():
    error = no_machine({Address(bytes(20)): "has 1 of 2 cores", Address(b"\x11" * 20): "is unreachable"}, 1)
    assert " ".join(str(error).split()) == (
        f"no miner can run this call: 0x{'00' * 20} has 1 of 2 cores; 0x{'11' * 20} is unreachable"
    )
