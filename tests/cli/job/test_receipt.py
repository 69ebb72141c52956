"""``noria receipt verify`` accepts valid receipts and explains invalid ones, without a node."""

import json
from pathlib import Path

import pytest

from noria.bindings.typed_data import result_commitment
from noria.client.receipt_files import JobReceipt
from noria.market.requester.verification.verified_result import SignedReceipt, VerifiedResult
from noria.primitives.addresses import checksum_address
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Hash32, Wei
from noria.work.files.manifest import EMPTY_FOLDER, FolderId, folder_program
from noria.work.units.ids import ProgramId, blob_id, unit_id
from noria.work.units.receipts import Receipt, Status
from tests.cli.command import assert_one_line_error, noria

pytestmark = pytest.mark.slow

CHAIN, PROGRAM, NONCE = Hash32(b"\x11" * 32), ProgramId(Hash32(b"\x22" * 32)), Hash32(b"\x33" * 32)
INPUT, OUTPUT = blob_id(b"input"), b"output"
MINERS = [PrivateKey(number.to_bytes(32, "big")) for number in (5, 6)]


def signed(miner: PrivateKey, k: int, program: ProgramId = PROGRAM) -> SignedReceipt:
    receipt = Receipt(
        genesis_root=CHAIN,
        job=7,
        k=k,
        miner=miner.address,
        index=3 + k,
        unit_id=unit_id(program, INPUT, 10**9),
        output_id=blob_id(OUTPUT),
        status=Status.OK,
        fuel=123_456,
        weight=123_456,
    )
    sealed = result_commitment(
        CHAIN, 7, receipt.unit_id, NONCE, receipt.status, receipt.output_id, receipt.fuel, miner.address
    )
    return SignedReceipt(receipt, miner.sign(receipt.leaf().hash), NONCE, sealed, 5, Wei(1000))


@pytest.fixture
def receipt(tmp_path: Path) -> Path:
    return save(tmp_path / "receipt.json")


def save(path: Path, folder: FolderId | None = None) -> Path:
    named = PROGRAM if folder is None else folder_program(PROGRAM, folder)
    settled = VerifiedResult(
        unit_id=unit_id(named, INPUT, 10**9),
        program=PROGRAM,
        input_id=INPUT,
        fuel_limit=10**9,
        status=Status.OK,
        output=OUTPUT,
        fuel=123_456,
        log=b"",
        replicas=tuple(signed(miner, k, named) for k, miner in enumerate(MINERS)),
        own_run=False,
        cost=Wei(2000),
        seconds=0.5,
        folder=folder,
    )
    JobReceipt("simulate", settled).save(path)
    return path


@pytest.mark.usefixtures("no_node")
def test_a_valid_receipt_is_described(receipt: Path) -> None:
    done = noria("receipt", "verify", receipt)
    assert (done.returncode, done.stderr) == (0, "")
    lines = done.stdout.splitlines()
    assert lines[0] == f"{receipt}: valid"
    assert "job 7" in lines[1]
    for miner in MINERS:
        assert f"{checksum_address(miner.address)} signed receipt" in done.stdout
    assert done.stdout.count("committed before any result was revealed") == 2


@pytest.mark.long
def test_a_unit_with_files_is_valid_but_does_not_run_again(tmp_path: Path) -> None:
    path, folder = save(tmp_path / "receipt.json", EMPTY_FOLDER.id), "0x" + EMPTY_FOLDER.id.hex()
    done = noria("receipt", "verify", path)
    assert (done.returncode, folder in done.stdout, "NOT checked" in done.stdout) == (0, True, True)
    values = json.loads(noria("receipt", "verify", path, "--json").stdout)
    assert (values["program"], values["folder"], values["rerun"]) == ("0x" + PROGRAM.hex(), folder, None)
    done = noria("receipt", "verify", path, "--run")
    assert (done.returncode, "does not hold the files" in done.stderr) == (1, True)


def test_for_programs(receipt: Path) -> None:
    done = noria("receipt", "verify", receipt, receipt, "--json")
    assert done.returncode == 0, done
    first, second = map(json.loads, done.stdout.splitlines())
    assert first == second
    assert (first["valid"], first["job"], first["fuel"], first["status"]) == (True, 7, 123_456, "ok")
    assert [(miner["k"], miner["index"], miner["sealed"]) for miner in first["miners"]] == [
        (0, 3, True),
        (1, 4, True),
    ]
    assert first["miners"][0]["price_wei"] == "1000"


@pytest.mark.long
def test_tampering_is_detected(receipt: Path) -> None:
    true = json.loads(receipt.read_text())
    first, second = true["replicas"]
    lies = [
        ({"fuel": 1}, "does not match the file"),
        ({"output": "0x00"}, "not the one that was signed"),
        ({"replicas": [first | {"signature": second["signature"]}]}, "is signed by"),
        ({"replicas": [first | {"seal": "0x" + "00" * 32}]}, "the commitment of"),
    ]
    for lie, words in lies:
        receipt.write_text(json.dumps(true | lie))
        assert_one_line_error(noria("receipt", "verify", receipt), 1, "receipt.json", words)


@pytest.mark.parametrize("content", ["{}", "\x1b[2J", "[" * 100_000])
def test_an_invalid_receipt(tmp_path: Path, content: str) -> None:
    (tmp_path / "a").write_text(content)
    done = noria("receipt", "verify", tmp_path / "a")
    assert_one_line_error(done, 1, "is invalid")
    assert "\x1b" not in done.stdout + done.stderr


@pytest.mark.long
def test_a_file_that_is_not_there_and_none_at_all(tmp_path: Path) -> None:
    assert_one_line_error(noria("receipt", "verify", tmp_path / "none"), 1, "cannot be read", "No such file")
    assert_one_line_error(noria("receipt", "verify", tmp_path), 1, "cannot be read", "directory")
    assert noria("receipt", "verify").returncode == 2
