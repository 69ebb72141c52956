"""Signed transactions equal those of eth-account, byte for byte."""

from typing import Any

import pytest
from eth_account import Account
from hypothesis import given
from hypothesis import strategies as st

from noria.primitives.keys import PrivateKey
from noria.primitives.transactions import sign_transaction

KEY = PrivateKey(bytes(31) + b"\x07")
WEI = st.integers(0, 2**256 - 1)
ADDRESSES = st.binary(min_size=20, max_size=20)
SLOTS = st.lists(st.binary(min_size=32, max_size=32), max_size=2)
ACCESS_LISTS = st.lists(st.fixed_dictionaries({"address": ADDRESSES, "storageKeys": SLOTS}), max_size=2)
COMMON = {
    "chainId": st.integers(1, 2**64 - 1),
    "nonce": st.integers(0, 2**64 - 1),
    "gas": st.integers(0, 2**64 - 1),
    "to": ADDRESSES | st.just(b""),
    "value": WEI,
    "data": st.binary(max_size=80),
}
BY_TYPE = [
    {"gasPrice": WEI},
    {"type": st.just(1), "gasPrice": WEI, "accessList": ACCESS_LISTS},
    {"type": st.just(2), "maxFeePerGas": WEI, "maxPriorityFeePerGas": WEI},
    {"type": st.just(2), "maxFeePerGas": WEI, "maxPriorityFeePerGas": WEI, "accessList": ACCESS_LISTS},
]


@pytest.mark.slow
@given(st.one_of([st.fixed_dictionaries(COMMON | fields) for fields in BY_TYPE]))
def test_signing_matches_eth_account(fields: dict[str, Any]) -> None:
    theirs = dict(fields)
    if "accessList" in fields:
        theirs["accessList"] = [
            {
                "address": "0x" + entry["address"].hex(),
                "storageKeys": ["0x" + slot.hex() for slot in entry["storageKeys"]],
            }
            for entry in fields["accessList"]
        ]
    assert sign_transaction(fields, KEY) == Account.sign_transaction(theirs, KEY.secret).raw_transaction
