"""An engine that imports a state and starts at its block."""

import json
import random
import signal
import subprocess
import sys
from contextlib import closing, suppress

import pytest

from noria._core import (
    HistoryRemoved,
    InvalidBlock,
    InvalidProof,
    InvalidRequest,
    StateTransfer,
    StoreError,
    compact_store,
)
from noria.primitives import rlp
from tests.cases import CASES
from tests.execution.transfers import (
    FILLER,
    FILLER_CODE,
    NEIGHBOURS,
    READER,
    READER_CODE,
    TWIN,
    ancestors,
    assert_follows,
    contract,
    copy_state,
    genesis,
    grow,
    open_engine,
    payload,
    start_at,
    with_receipts,
    words,
)
from tests.node.hostile.forge import spoiled


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    with closing(open_engine(tmp_path_factory.mktemp("source"), genesis())) as engine:
        grow(engine, 600, every=30)
        yield engine


@pytest.fixture
def target(tmp_path):
    with closing(open_engine(tmp_path / "target", genesis())) as engine:
        yield engine


def single_nodes(request):
    """Change a request so that the peer returns no subtrees."""
    return rlp.encode([[kind or b"\x01", name] for kind, name in rlp.decode(request)])


@pytest.mark.long
@pytest.mark.parametrize("number", [1, 2, 257, 258, 300])
def test_an_engine_continues_from_a_checkpoint(source, target, number):
    start_at(source, target, number)
    assert (target.start_block, target.first_state, target.first_block, target.history_start) == (number,) * 4
    oldest = max(number - 256, 0)
    call = json.dumps({"to": "0x" + READER.hex(), "data": "0x" + words(NEIGHBOURS[0], oldest).hex()}).encode()
    assert target.call(target.head.hash, call, gas_cap=10**6).output == words(7) + source.canonical_hash(
        oldest
    )
    assert_follows(source, target)


def test_an_imported_store_can_be_compacted_pruned_and_served(source, target, tmp_path):
    copy_state(source, target, 300, answers=1)
    target.close()
    compact_store(str(tmp_path / "target"), lambda *_: None)
    with closing(open_engine(tmp_path / "target", genesis())) as engine:
        start_at(source, engine, 300)
        assert_follows(source, engine)
        assert engine.prune(600, 600, 10**6)
    compact_store(str(tmp_path / "target"), lambda *_: None)
    with (
        closing(open_engine(tmp_path / "target", genesis())) as engine,
        closing(open_engine(tmp_path / "third", genesis())) as third,
    ):
        assert (engine.first_block, engine.history_start) == (344, 300)
        start_at(engine, third, 600)
        created = json.loads(source.receipt_json(source.canonical_hash(30), 1))["contractAddress"]
        assert third.code(source.head.hash, bytes.fromhex(created[2:])) == words(30)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(20 * CASES))
def test_changing_the_root_at_any_moment_leaves_exactly_the_last_state(source, target, tmp_path, seed):
    chance, transfer = random.Random(seed), StateTransfer(target)
    for turn in range(4):
        changes = {
            READER: contract(
                READER_CODE + "00" * turn, {slot: chance.choice([0, 7, 8]) for slot in NEIGHBOURS}
            ),
            TWIN: chance.choice([None, contract(FILLER_CODE, {1: 1})]),
        }
        spec = genesis(chance.choice([0, 40, 90]), chance.choice([0, 1, 40, 90]), changes)
        with closing(open_engine(tmp_path / str(turn), spec)) as other:
            peer = chance.choice([other, other, source])
            transfer.begin(peer.head.state_root)
            for _ in range(chance.choice([0, 2, 10, 200])):
                if wanted := transfer.wanted(chance.choice([1, 5, 256]), []):
                    request = single_nodes(wanted[1]) if chance.random() < 0.8 else wanted[1]
                    transfer.store(wanted[0], StateTransfer(peer).parts(peer.head.hash, request))
    start_at(source, target, 570)
    with closing(open_engine(tmp_path / "third", genesis())) as third:
        copy_state(target, third, 570)  # Hashes every leaf again.
    assert_follows(source, target)


@pytest.mark.long
def test_a_newer_checkpoint_needs_only_the_differences(tmp_path):
    spec = genesis(3_000, 5_000)
    with (
        closing(open_engine(tmp_path / "a", spec)) as source,
        closing(open_engine(tmp_path / "b", spec)) as target,
    ):
        grow(source, 3)
        whole = copy_state(source, target, 1)
        assert 0 < copy_state(source, target, 2) < whole / 50
        start_at(source, target, 2)
        assert_follows(source, target)


def test_executing_a_block_discards_an_unfinished_import(source, target):
    copy_state(source, target, 300, answers=1)
    target.commit(target.execute(payload(source, 1), []), make_head=True)
    assert len(set(target.count_nodes())) == 1
    assert StateTransfer(target).wanted(1, []) is None
    with pytest.raises(StoreError, match="already has blocks"):
        StateTransfer(target).begin(source.head.state_root)


def test_mutated_requests_and_answers_never_damage_an_import(source, target):
    chance, transfer, server = random.Random(1), StateTransfer(target), StateTransfer(source)
    transfer.begin(source.head.state_root)
    while wanted := transfer.wanted(1, []):
        request = single_nodes(wanted[1]) if len(wanted[0][0]) in (0, 65) else wanted[1]
        answer = server.parts(source.head.hash, request)
        for _ in range(20 * CASES):
            with suppress(InvalidRequest):
                server.parts(source.head.hash, spoiled(chance, [request], 999))
            if (wrong := spoiled(chance, [answer], 1 << 20)) != answer:
                with pytest.raises(InvalidProof):
                    transfer.store(wanted[0], wrong)
        assert transfer.store(wanted[0], answer) == 1
    start_at(source, target, 600)
    assert_follows(source, target)


def test_leaves_must_lie_below_their_position(source, target):
    transfer, server = StateTransfer(target), StateTransfer(source)
    transfer.begin(source.head.state_root)
    positions, request = transfer.wanted(1, [])
    transfer.store(positions, server.parts(source.head.hash, single_nodes(request)))
    positions, request = transfer.wanted(1, [])
    [[kind, leaves]] = rlp.decode(server.parts(source.head.hash, request))
    moved, at = bytearray(leaves), 0
    while at < len(moved):
        moved[at] ^= 0x80
        at += 33 + moved[at + 32]
    with pytest.raises(InvalidProof, match="malformed"):
        transfer.store(positions, rlp.encode([[kind, bytes(moved)]]))


def test_a_checkpoint_needs_its_state_receipts_and_ancestors(source, target):
    transfer, headers = StateTransfer(target), ancestors(source, 300)
    block, receipts = with_receipts(source, 300)
    for number, answers in ((300, 1), (270, 999)):
        copy_state(source, target, number, answers=answers)
        with pytest.raises(StoreError, match="incomplete"):
            transfer.finish(block, receipts, headers)
    copy_state(source, target, 300)
    for wrong in (headers[:-1], headers[::-1], [*headers[:-1], b"\xc0"]):
        with pytest.raises(InvalidProof, match="ancestors"):
            transfer.finish(block, receipts, wrong)
    chance = random.Random(2)
    for wrong in {spoiled(chance, [receipts], 999) for _ in range(200 * CASES)} - {receipts}:
        with pytest.raises(InvalidProof, match="receipts"):
            transfer.finish(block, wrong, headers)
    with pytest.raises(InvalidBlock, match="transactions-root"):
        transfer.finish(rlp.encode([rlp.decode(block)[0], [], [], []]), receipts, headers)
    assert target.head.number == 0


def test_a_checkpoint_of_another_genesis_is_refused(source, tmp_path):
    with (
        closing(open_engine(tmp_path, genesis(1))) as other,
        pytest.raises(InvalidBlock, match="another genesis"),
    ):
        start_at(source, other, 30)


def test_older_blocks_bring_logs_and_transactions_but_no_states(source, target):
    start_at(source, target, 300)
    with pytest.raises(HistoryRemoved):
        target.logs_range_json(299, 300, [], [], 99)
    with pytest.raises(InvalidBlock, match="ancestry"):
        StateTransfer(target).store_older([with_receipts(source, 299), with_receipts(source, 297)])
    StateTransfer(target).store_older([with_receipts(source, number) for number in range(299, 0, -1)])
    assert (target.first_block, target.history_start) == (1, 1)
    logs, old = target.logs_range_json(0, 300, [FILLER], [], 99), source.canonical_hash(30)
    assert len(json.loads(logs)) == 10
    assert logs == source.logs_range_json(0, 300, [FILLER], [], 99)
    assert target.block_receipts_json(old) == source.block_receipts_json(old)
    assert target.transaction_location(source.transaction_hashes(old)[1]) == (old, 30, 1)
    with pytest.raises(HistoryRemoved):
        target.account(old, FILLER)
    assert_follows(source, target)
    assert target.prune(600, 600, 10**6)
    assert target.header(old) is None


IMPORT_FOR_EVER = """
import itertools, pathlib, sys
from noria._core import Engine, StateTransfer
folder = pathlib.Path(sys.argv[1])
source, target = (Engine(str(folder / name), (folder / "spec").read_bytes(), sync=False) for name in "ab")
server, transfer = StateTransfer(source), StateTransfer(target)
for number in itertools.cycle([1, 8]):
    header = source.header(source.canonical_hash(number))
    transfer.begin(header.state_root)
    while wanted := transfer.wanted(1, []):
        transfer.store(wanted[0], server.parts(header.hash, wanted[1]))
        print(flush=True)
"""


@pytest.mark.long
def test_an_import_survives_kills(tmp_path):
    spec, chance = genesis(3_000, 5_000), random.Random(3)
    (tmp_path / "spec").write_bytes(spec)
    with closing(open_engine(tmp_path / "a", spec)) as source:
        grow(source, 9)
    for _ in range(5 * CASES):
        with subprocess.Popen(
            [sys.executable, "-c", IMPORT_FOR_EVER, tmp_path], stdout=subprocess.PIPE
        ) as child:
            child.stdout.read(chance.randrange(12, 24))
            child.kill()
        assert child.returncode == -signal.SIGKILL
    with (
        closing(open_engine(tmp_path / "a", spec)) as source,
        closing(open_engine(tmp_path / "b", spec)) as target,
    ):
        assert copy_state(source, target, 8) < 100_000  # The whole state has a megabyte.
        start_at(source, target, 8)
        assert_follows(source, target)
