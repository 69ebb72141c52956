"""Changed proofs and invented states make `EXECUTE` fail, but never panic or confirm another result."""

from collections import Counter
from random import Random

import pytest

from noria._core import InvalidBlock, keccak256
from noria.execution.system_contracts import PORTAL
from tests.cases import CASES
from tests.childchain.engine.harness import (
    BOB,
    CAROL,
    NOW,
    OPERATOR,
    deposit,
    encode,
    execute,
    forced,
    framed,
    letter,
    transaction,
    word,
)
from tests.childchain.engine.invented import EMPTY_ROOT, SYSTEM_CODES, InventedState, path
from tests.childchain.engine.programs import CODES, arguments

pytestmark = pytest.mark.slow

EXTREMES = [0, 1, 255, 2**32, 2**63, 2**64 - 2, 2**64 - 1, 2**64, 2**100 - 1, 2**256 - 1]


def outcome(proof):
    """Return the output, or the name of the broken rule."""
    try:
        return execute(framed(proof))[0]
    except InvalidBlock as error:
        return error.args[0]


def damaged(random, item):
    """Change one place in nested lists of bytes."""
    if isinstance(item, int) or random.random() < 0.05:
        return random.choice([[], [item], *EXTREMES])
    at = random.randrange(len(item) + 1)
    if isinstance(item, bytes):
        return (
            item[:at] + random.randbytes(random.choice([0, 1, 1, 2])) + item[at + random.choice([0, 1, 1]) :]
        )
    if at == len(item) or random.random() < 0.1:
        return item[:at] + random.choice([[], [b""], item[:2]]) + item[at + 1 :]
    return [*item[:at], damaged(random, item[at]), *item[at + 1 :]]


@pytest.mark.long
def test_a_changed_proof_gives_the_same_output_or_none(busy_proof, capfd):
    random = Random(1)
    fields = list(vars(busy_proof).values())
    seen = {outcome(encode(damaged(random, fields))) for _ in range(1_500 * CASES)}
    assert {each for each in seen if isinstance(each, bytes)} == {busy_proof.run()[0]}
    assert seen >= {"encoding", "witness", "hash", "transaction", "entry"}
    assert "panicked" not in capfd.readouterr().err


def odd_trie(random, state, keys, value):
    """Return a root node that leads towards these keys, with occasional shapes that no real trie has."""
    key, roll = random.choice(keys), random.random()

    def below(prefix):
        rest = [each[len(prefix) :] for each in keys if each.startswith(prefix)]
        node = odd_trie(random, state, rest or [key[len(prefix) :][::-1]], value)
        return state.add(node) if random.random() < 0.02 else state.link(node)

    if roll < (0.6 if len(keys) == 1 else 0.1):
        odd = [key[:-1], key[:-2], key + "0", key + "00", "", key[:-1] + "0"]
        node = [path(random.choice(odd) if random.random() < 0.3 else key, leaf=True), value()]
    elif random.random() < 0.3:
        prefix = random.choice([key[:1], key[:2], key[:-2], key[:-1], key, key + "0"])
        node = [path(prefix, leaf=False), below(prefix)]
    else:
        digits = {each[:1] for each in keys} | {f"{random.randrange(16):x}"}
        node = [below(digit) if digit in digits else b"" for digit in "0123456789abcdef"]
        node.append(value() if random.random() < 0.02 else b"")
    return damaged(random, node) if random.random() < 0.01 else node


def invent(random, model):
    state = InventedState()

    def number():
        return random.choice(EXTREMES) if random.random() < 0.15 else 1

    def storage(slots):
        keys = [keccak256(word(slot)).hex() for slot in slots]
        return state.add(odd_trie(random, state, keys, lambda: encode(number())))

    odd_codes = [
        b"",
        b"\xef\x01",
        b"\xef\x01\x00" + CAROL,
        b"\xef\x01\x00" + BOB,
        b"\x7f",
        random.randbytes(30),
    ]
    accounts = {
        BOB: state.account(CODES["writer"], storage(range(1, random.randint(2, 5)))),
        CAROL: state.account(random.choice([*odd_codes, *CODES.values()]), balance=number(), nonce=number()),
    }
    if random.random() < 0.3:
        contract = random.choice(list(SYSTEM_CODES))
        accounts[contract] = state.account(SYSTEM_CODES[contract], storage([0, 1, NOW % 8191]))
    if random.random() < 0.1:
        accounts[random.choice([CAROL, OPERATOR])] = encode(
            damaged(random, [b"", b"", EMPTY_ROOT, bytes(32)])
        )
    write = transaction(gas=200_000, data=arguments(random.randint(1, 6), random.choice([0, 2])))
    call = transaction(CAROL, nonce=1, gas=100_000, value=random.randrange(2), data=word(3))
    entries = [deposit(CAROL), forced(write)]
    if random.random() < 0.3:
        mark = keccak256(word(0) + keccak256(b"letter"))
        accounts[PORTAL] = state.account(random.choice(odd_codes), storage([mark, 1]))
        entries.append(letter(b"letter"))
    proof = state.proof(model, accounts, [call]).with_entries(entries)
    return proof.with_previous(**{random.choice(["number", "gas_used", "time"]): number()})


@pytest.mark.long
def test_an_invented_state_never_causes_a_panic(child, capfd):
    random, model = Random(2), child.proof(child.build())
    seen = Counter()
    for _ in range(1_000 * CASES):
        proof = invent(random, model).rlp()
        result = outcome(proof)
        # Each run has new hash maps, whose order must not matter.
        assert outcome(proof) == result
        seen[result] += 1
    assert all(isinstance(each, str) for each in seen)
    assert min(seen["hash"], seen["witness"]) > 50
    assert "panicked" not in capfd.readouterr().err
