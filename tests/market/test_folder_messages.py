"""The wire format of folders."""

import pytest

from noria.market import messages
from noria.market.messages import MalformedWorkMessage, Order, Stored, Unit


def test_a_unit_carries_its_folder() -> None:
    order = Order(1, 0, [Unit(3, 9, [], folder=b"f" * 32)])
    assert messages.decode_request(messages.encode_message(order)) == order


@pytest.mark.parametrize(
    ("count", "missing", "bits"), [(0, [], b""), (8, [0, 7], b"\x81"), (10, [1, 9], b"\x02\x02")]
)
def test_each_chunk_has_one_bit(count: int, missing: list[int], bits: bytes) -> None:
    assert messages.missing_bits(range(count), missing) == bits
    answer = messages.decode_answer(messages.encode_message(Stored(1, True, bits)))
    assert isinstance(answer, Stored)
    assert messages.missing_chunks(range(count), answer) == missing


@pytest.mark.parametrize("bits", [None, b"", b"\0", b"\0\0\0"])
def test_a_wrong_number_of_bits_is_malformed(bits: bytes | None) -> None:
    with pytest.raises(MalformedWorkMessage, match="each of 9 chunks"):
        messages.missing_chunks(range(9), Stored(1, True, bits))
