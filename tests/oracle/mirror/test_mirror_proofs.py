"""The contract's trie verifier agrees with the engine, and accepts no altered proof."""

import itertools
import json
import random
from contextlib import closing
from os.path import commonprefix
from pathlib import Path

import pytest
from eth_abi.abi import decode
from hypothesis import given, settings
from hypothesis import strategies as st

from noria._core import Engine, keccak256, rlp_encode, trie_root
from noria.bindings.market.calls import call_data
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.rlp import integer_to_bytes
from tests.cases import CASES
from tests.contracts.compiler import compiled
from tests.fixtures import REPOSITORY

pytestmark = pytest.mark.slow

PROBE = """
@external
@pure
def lookup(root: bytes32, key: bytes32, proof: DynArray[Bytes[NODE_MAX], NODES_MAX]) -> Bytes[NODE_MAX]:
    return self._lookup(root, key, proof)
"""
VERIFIER = b"\x11" * 20


@pytest.fixture(scope="module")
def accounts():
    """Storage of many sizes. The last has two keys that are close enough to give embedded leaves."""
    draw, seen = random.Random(1), {}
    storages = [
        {slot: draw.getrandbits(draw.randint(1, 256)) | 1 for slot in range(size)}
        for size in [0] * 1000 + [1, 2, 3, 17, 3000]
    ]
    twin = next(n for n in itertools.count() if seen.setdefault(keccak256(n.to_bytes(32))[:4], n) != n)
    storages.append({twin: 1, seen[keccak256(twin.to_bytes(32))[:4]]: 127})
    return [(draw.randbytes(20), storage) for storage in reversed(storages)]


@pytest.fixture(scope="module")
def engine(tmp_path_factory, spec, accounts):
    source = (REPOSITORY / "contracts" / "FeedMirror.vy").read_text() + PROBE
    genesis = json.loads(spec.engine_json())
    code = compiled(Path("Probe.vy"), source)["bytecode_runtime"]
    genesis["alloc"][format_data(VERIFIER)] = {"balance": "0x0", "code": code}
    for index, (address, storage) in enumerate(accounts):
        words = {f"{slot:#066x}": f"{value:#066x}" for slot, value in storage.items()}
        genesis["alloc"][format_data(address)] = {"balance": hex(1 << index % 100), "storage": words}
    folder = str(tmp_path_factory.mktemp("proofs"))
    with closing(Engine(folder, json.dumps(genesis).encode(), sync=False)) as engine:
        yield engine


def lookup(engine, root, key, proof):
    data = call_data("lookup(bytes32,bytes32,bytes[])", root, key, proof)
    request = json.dumps({"to": format_data(VERIFIER), "data": format_data(data)}).encode()
    result = engine.call(engine.head.hash, request, gas_cap=1_000_000)
    assert result.status != "halt"
    return decode(["bytes"], result.output)[0] if result.status == "success" else None


def slot_proof(engine, address, slot):
    found = json.loads(engine.proof_json(engine.head.hash, address, [slot.to_bytes(32)]))
    nodes = [*map(parse_data, found["storageProof"][0]["proof"])]
    return parse_data(found["storageHash"]), keccak256(slot.to_bytes(32)), nodes


@pytest.mark.long
def test_accounts_match_eth_get_proof(engine, accounts):
    strangers = [keccak256(bytes([index]))[:20] for index in range(50)]
    for address in [address for address, _ in accounts[: 200 * CASES]] + strangers:
        found = json.loads(engine.proof_json(engine.head.hash, address, []))
        numbers = [integer_to_bytes(int(found[name], 16)) for name in ("nonce", "balance")]
        account = rlp_encode([*numbers, parse_data(found["storageHash"]), parse_data(found["codeHash"])])
        nodes = [*map(parse_data, found["accountProof"])]
        proven = lookup(engine, engine.head.state_root, keccak256(address), nodes)
        assert proven == (None if address in strangers else account)


@pytest.mark.long
def test_slots_match_eth_get_proof(engine, accounts):
    for address, storage in accounts[:7]:
        for slot in [*itertools.islice(storage, 300 * CASES), *range(5000, 5030)]:
            expected = rlp_encode(integer_to_bytes(storage[slot])) if slot in storage else None
            assert lookup(engine, *slot_proof(engine, address, slot)) == expected
    address, twins = accounts[0]
    assert len(slot_proof(engine, address, min(twins))[2]) == 2, "an extension, and a branch with its leaves"


@pytest.mark.long
def test_altered_proofs_are_refused(engine, accounts):
    draw = random.Random(2)
    for _ in range(100 * CASES):
        address, storage = draw.choice(accounts[:6])
        root, key, nodes = slot_proof(engine, address, draw.choice(list(storage)))
        index = draw.randrange(len(nodes))
        node, foreign = nodes[index], slot_proof(engine, accounts[1][0], draw.randrange(3000))[2]

        def flipped(data):
            return (int.from_bytes(data) ^ 1 << draw.randrange(8 * len(data))).to_bytes(len(data))

        edits = [], [node, node], [flipped(node)], [node[:-1]], [node + b"\0"], [b""], [draw.choice(foreign)]
        altered = [nodes[:index] + edit + nodes[index + 1 :] for edit in edits]
        for proof in (*altered, nodes[:index], nodes[::-1], foreign):
            assert proof == nodes or lookup(engine, root, key, proof) is None
        assert lookup(engine, root, flipped(key), nodes) is None
        assert lookup(engine, flipped(root), key, nodes) is None


def build(entries, wanted):
    """Return the root of a trie with hexadecimal keys, and the hashed nodes below it towards `wanted`."""
    shared, proof = commonprefix(list(entries)), []  # noqa: RUF071

    def child(prefix):
        below = {key[len(prefix) :]: value for key, value in entries.items() if key.startswith(prefix)}
        if not below:
            return b""
        node, rest = build(below, wanted[len(prefix) :])
        if len(encoded := rlp_encode(node)) < 32:
            return node
        if wanted.startswith(prefix):
            proof.extend([encoded, *rest])
        return keccak256(encoded)

    if len(entries) == 1:
        return [bytes.fromhex(("3" if len(shared) % 2 else "20") + shared), entries[shared]], proof
    if shared:
        return [bytes.fromhex(("1" if len(shared) % 2 else "00") + shared), child(shared)], proof
    return [*map(child, "0123456789abcdef"), b""], proof


def prove(values, key):
    node, rest = build({f"{each:064x}": value for each, value in values.items()}, f"{key:064x}")
    root = trie_root([(each.to_bytes(32), value) for each, value in values.items()])
    return root, key.to_bytes(32), [rlp_encode(node), *rest]


BITS = st.integers(0, 255) | st.integers(0, 15)
VALUES = st.sampled_from([1, 1, 2, 31, 32, 33, 55, 56]).flatmap(lambda n: st.binary(min_size=n, max_size=n))


@pytest.mark.long
@settings(max_examples=100 * CASES)
@given(st.binary(min_size=32, max_size=32), st.dictionaries(BITS, VALUES, min_size=1, max_size=7), BITS)
def test_shapes_that_hashed_keys_hardly_ever_give(engine, base, differences, other):
    values = {int.from_bytes(base) ^ 1 << bit: value for bit, value in differences.items()}
    for key in (*values, int.from_bytes(base) ^ 1 << other):
        assert lookup(engine, *prove(values, key)) == values.get(key)


@pytest.mark.parametrize(("nodes", "expected"), [(16, bytes(32)), (17, None)], ids=["16", "17"])
def test_a_proof_has_at_most_16_nodes(engine, nodes, expected):
    values = dict.fromkeys([0, *(1 << 255 - 4 * depth for depth in range(nodes - 1))], bytes(32))
    root, key, proof = prove(values, 0)
    assert (len(proof), lookup(engine, root, key, proof)) == (nodes, expected)
