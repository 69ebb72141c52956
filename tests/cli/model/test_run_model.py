"""Models on the user's own machine: ``noria run``, `LocalExecutor` and ``noria receipt verify``."""

import io
import json
from functools import partial

import pytest

from noria import LocalExecutor
from noria._core import Sandbox
from noria.client.errors import UnitFailed
from noria.client.receipt_files import JobReceipt
from noria.inference.local_prompt import LocalPrompt
from noria.inference.models.store import ModelStore
from noria.market.requester.verification.verified_result import SignedReceipt, VerifiedResult
from noria.primitives.addresses import checksum_address
from noria.primitives.keys import PrivateKey
from noria.work.attachments import attach, attachments
from noria.work.folders import compiled_folder
from noria.work.units.ids import blob_id, unit_id
from noria.work.units.receipts import Receipt, Status
from tests.cli.command import assert_one_line_error, noria_here
from tests.inference.tiny_model import install_tiny
from tests.work.model_modules import STEPS, TOKENS, steps, with_blobs

MINER = PrivateKey(bytes([5] * 32))
OPTIONS = ("--seed", "7", "--max-tokens", "9")


@pytest.fixture
def noria(capsys, tiny_model):
    return partial(noria_here, capsys)


def compute(model, unit, **options):
    program = Sandbox(compiled_folder()).load(model.module(), blobs=model.folder)
    return program.run(unit.input, unit.fuel_limit, **options)


@pytest.fixture
def local(tiny_model):
    local = LocalPrompt("tiny", "Hello", seed=7, max_tokens=9)
    assert local.conclude(compute(tiny_model, local.unit))
    return local


@pytest.fixture
def receipt(local, tiny_model, tmp_path):
    """Signs a result, by default the right one, and returns its file."""
    right, given, program = compute(tiny_model, local.unit), local.unit.input, tiny_model.program_id

    def sign(
        status=Status.OK, output=right.output, fuel=right.fuel, limit=local.unit.fuel_limit, input=given
    ):
        unit, path = unit_id(program, blob_id(given), limit), tmp_path / "receipt.json"
        claim = Receipt(bytes(32), 7, 0, MINER.address, 0, unit, blob_id(output), status, fuel, 0)
        signed = SignedReceipt(claim, MINER.sign(claim.leaf().hash), bytes(32), None, 5, 1)
        settled = VerifiedResult(
            unit, program, blob_id(given), limit, status, output, fuel, b"", (signed,), False, 1, 1
        )
        JobReceipt("tiny", settled, input=input).save(path)
        return path

    return sign


def test_the_answer_is_printed_or_saved(noria, local, tmp_path, monkeypatch):
    done = noria("run", "tiny", "--prompt", "Hello", *OPTIONS)
    assert (done.returncode, done.stdout) == (0, local.answer.text + "\n")
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO("Hello".encode("utf-8-sig"))))
    done = noria("run", "tiny", "--prompt", "-", *OPTIONS, "--json", "--output", tmp_path / "answer")
    assert (
        json.loads(done.stdout)["answer"] == (tmp_path / "answer").read_bytes().decode() == local.answer.text
    )


@pytest.mark.parametrize(
    ("arguments", "code", "words"),
    [
        (["tiny"], 2, "add --prompt"),
        (["script.py", "--max-tokens", "1"], 2, "for models"),
        (["tinny", "--prompt", "a"], 1, "tiny"),
        (["tiny", "--prompt", "a", "--input", "-"], 2, "remove --input"),
        (["tiny", "--prompt", "1" * 600], 2, "512"),
        (["tiny", "--prompt", "a", "--temperature", "nan"], 2, "temperature"),
        (["tiny", "--prompt", "a", "--fuel", "1000"], 12, "raise --fuel"),
    ],
)
def test_mistakes_are_explained(noria, arguments, code, words):
    assert_one_line_error(noria("run", *arguments), code, words)


def test_a_program_finds_its_blobs_in_a_model_or_beside_itself(noria, tiny_model, tmp_path):
    (tmp_path / "input").write_bytes(steps([], (TOKENS, 65, 0, 0)))
    (tmp_path / "own.wasm").write_bytes(attach(STEPS, attachments(tiny_model.module())))
    assert noria("run", tmp_path / "own.wasm", "--input", tmp_path / "input").stdout == "A\0\0\0"
    beside = with_blobs(tmp_path, STEPS, model=tiny_model.model_path.read_bytes(), notes=b"text")
    assert noria("run", beside.path, "--input", tmp_path / "input").stdout == "A\0\0\0"


def test_inspection_lists_blobs_and_refuses_an_invalid_section(noria, tiny_model, tmp_path):
    assert tiny_model.model_id.hex() in noria("program", "inspect", tiny_model.program_path).stdout
    (tmp_path / "twice.wasm").write_bytes(attach(tiny_model.module(), []))
    done = noria("program", "inspect", tmp_path / "twice.wasm")
    assert (done.returncode, "appears twice" in done.stdout) == (1, True)


@pytest.mark.slow
def test_the_executor_gives_the_same_answer_within_its_fuel_limit(local, tiny_model):
    right = compute(tiny_model, local.unit)
    with LocalExecutor(1, fuel_limit=right.fuel) as executor:
        future = executor.submit_prompt("tiny", [("user", "Hello")], seed=7, max_tokens=9)
        assert future.result() == local.answer.text
        assert (future.receipt.output_id, future.fuel) == (blob_id(right.output), right.fuel)
        with pytest.raises(UnitFailed, match="fuel"):
            executor.submit_prompt("tiny", "1" * 400).result()


@pytest.mark.usefixtures("no_node")
def test_a_receipt_is_run_again_offline(noria, receipt, local):
    path = receipt()
    assert path.stat().st_mode & 0o077 == 0
    assert noria("receipt", "verify", path).stdout.endswith(f"  answer: {local.answer.text!r}\n")
    assert "Hello" in json.loads(noria("receipt", "verify", path, "--json").stdout)["rerun"]["prompt"]


def test_a_cancelled_answer_has_a_correct_receipt(noria, receipt, local, tiny_model):
    fuels = []
    compute(tiny_model, local.unit, on_output=lambda offset, data, fuel: fuels.append(fuel))
    path = receipt(Status.OUT_OF_FUEL, b"", fuels[-1], fuels[-1])
    assert "the same status, output and fuel" in noria("receipt", "verify", path).stdout


@pytest.mark.slow
def test_a_wrong_result_names_its_miner(noria, receipt, local, tmp_path):
    smaller = install_tiny(ModelStore(tmp_path / "models"), num_hidden_layers=1)
    for claim, words in [
        ({"output": compute(smaller, local.unit).output}, "another output"),
        ({"fuel": local.unit.fuel_limit}, "fuel, not"),
        ({"status": Status.FAILED}, "not 'failed'"),
    ]:
        path = receipt(**claim)
        assert_one_line_error(noria("receipt", "verify", path), 1, words, checksum_address(MINER.address))
        assert noria("receipt", "verify", path, "--no-run").returncode == 0


def test_another_input_or_a_missing_model_accuses_nobody(noria, receipt, tmp_path, monkeypatch):
    assert_one_line_error(noria("receipt", "verify", receipt(input=b"other")), 1, "the input in the file")
    assert_one_line_error(noria("receipt", "verify", receipt(input=None), "--run"), 1, "does not hold")
    monkeypatch.setenv("NORIA_MODELS", str(tmp_path / "empty"))
    done = noria("receipt", "verify", receipt())
    assert (done.returncode, "NOT checked" in done.stdout) == (0, True)
    assert_one_line_error(noria("receipt", "verify", receipt(), "--run"), 1, "noria model install 0x")
