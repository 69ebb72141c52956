"""Builder, follower and `EXECUTE` agree on random chains, and no block creates money."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria._core import rlp_decode
from noria.childchain.hub.calls import send_call
from noria.execution.system_contracts import GATEWAY
from tests.cases import CASES
from tests.childchain.engine.harness import (
    BOB,
    KEYS,
    NOR,
    OPERATOR,
    USERS,
    ZERO,
    address,
    delegation,
    deposit,
    forced,
    transaction,
    word,
)
from tests.childchain.engine.programs import CODES, DEEP, DELEGATED, LARGE, arguments, assemble

OWNERS = [*USERS, OPERATOR, ZERO, GATEWAY, DEEP, DELEGATED, LARGE[0], address("new"), *map(address, CODES)]
owners = st.sampled_from(OWNERS)


def calls(names, data, value=0):
    return st.fixed_dictionaries(
        {"to": st.sampled_from(names).map(address), "data": data, "value": st.integers(0, value)}
    )


def deploying(code):
    return assemble(f"0x{code.ljust(32, bytes(1)).hex()} 0 MSTORE {len(code)} 0 RETURN")


# One constructor deploys a code that the state already has, so the proof may need it or not.
constructors = st.sampled_from([deploying(CODES["writer"]), assemble("1 1 SSTORE 0 SELFDESTRUCT"), b""])
delegations = st.builds(
    delegation, st.sampled_from(KEYS), st.sampled_from([ZERO, LARGE[0], address("writer")]), st.integers(0, 2)
)
actions = st.one_of(
    st.fixed_dictionaries({"to": st.sampled_from(OWNERS[:10]), "value": st.sampled_from([0, 1, NOR // 2])}),
    calls(
        ["writer", "twin", "reverter", "reader", "sizer", "historian", "recorder", "messy"],
        st.builds(arguments, st.integers(1, 40), st.integers(0, 2)),
    ),
    calls([name for name in CODES if name.isupper()], owners.map(word), 1),
    st.fixed_dictionaries({"to": st.sampled_from([b"", address("factory")]), "data": constructors}),
    st.fixed_dictionaries(
        {"data": st.just(arguments(3, 1)), "delegations": st.lists(delegations, max_size=2)}
    ),
    st.just({"to": GATEWAY, "value": 3, "data": send_call(0, BOB)}),
)
senders = st.integers(0, 2)
rooms = st.integers(1_500, 6_000) | st.integers(24_000, 30_000) | st.integers(30_000, 120_000)
plans = st.fixed_dictionaries(
    {
        "deposits": st.lists(st.builds(deposit, owners, st.integers(1, NOR)), max_size=2),
        "forced": st.lists(st.tuples(senders, actions, rooms), max_size=4),
        "sent": st.lists(st.tuples(senders, actions), max_size=5),
        "seconds": st.sampled_from([0, 1, 8191]),
        "fee_recipient": owners,
        "max_proof_bytes": st.just(388_000) | st.integers(8_000, 60_000),
    }
)


def extend(child, before, plan):
    """Build the planned block, and return it with the entries that it took."""
    nonces = [nonce for nonce, _ in child.engine.nonces(before.header.hash, USERS)]

    def sign(sender, action, gas):
        nonces[sender] += 1
        return transaction(key=KEYS[sender], nonce=nonces[sender] - 1, gas=gas, **action)

    entries = plan["deposits"] + [
        forced(sign(sender, action, 24 * room), room) for sender, action, room in plan["forced"]
    ]
    block = child.build(
        entries,
        [sign(sender, action, 400_000) for sender, action in plan["sent"]],
        after=before,
        time=before.header.timestamp + plan["seconds"],
        fee_recipient=plan["fee_recipient"],
        max_proof_bytes=plan["max_proof_bytes"],
    )
    return block, entries[: len(block.entries)]


@pytest.mark.long
@settings(max_examples=60 * CASES)
@given(chain=st.lists(plans, min_size=1, max_size=4))
def test_any_chain_is_provable_and_conserves_money(child, chain):
    before = child.build()
    for plan in chain:
        block, entries = extend(child, before, plan)
        gained = sum(child.balance(block, owner) - child.balance(before, owner) for owner in OWNERS)
        assert gained == sum(entry.value for entry in entries) - 7 * block.header.gas_used
        size = len(child.proof(block).rlp())
        if rlp_decode(block.posted)[4]:
            assert size <= plan["max_proof_bytes"]
        else:
            assert size <= 20_000 + sum(entry.room or 8_000 for entry in entries)
        before = block
