"""The section ``noria.blobs``: a program runs with exactly the blobs that it names, or not at all."""

import os
import random
import subprocess
import sys

import pytest

from noria._core import BlobMissing, InvalidProgram, MachineFailure
from noria.work.attachments import Attachment, attach, attachments
from noria.work.units.ids import blob_id, program_id
from tests.cases import CASES
from tests.work.model_modules import STEPS, with_blobs
from tests.work.modules import ECHO, name

ID = blob_id(b"")


def raw_section(data):
    return b"\0" + bytes([12 + len(data)]) + name("noria.blobs") + data


def test_the_section_has_a_fixed_layout_and_reaches_its_limits():
    assert attach(b"", [Attachment("a", ID, 258)]) == raw_section(b"\1a" + ID + b"\2\1\0\0\0\0\0\0")
    blobs = [Attachment("model", ID, 1 << 33), Attachment("x" * 255, ID, 64 << 20)]
    blobs += [Attachment(f"file-{number}.txt", ID, 0) for number in range(14)]
    assert attachments(attach(STEPS, blobs)) == blobs


@pytest.mark.parametrize(
    ("section", "reason"),
    [
        (raw_section(b"\5model"), "cut short"),
        (raw_section(b"") * 2, "twice"),
        *[(attach(b"", [Attachment(bad, ID, 0)]), "file name") for bad in ("", "..", "a/b", "é", "\n")],
        (attach(b"", [Attachment("model", ID, 0)] * 2), "two blobs"),
        (attach(b"", [Attachment("model", ID, 2**33 + 1)]), "limits"),
        (attach(b"", [Attachment("a", ID, 64 << 20), Attachment("b", ID, 1)]), "limits"),
        (attach(b"", [Attachment(str(number), ID, 0) for number in range(17)]), "limits"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_invalid_section_is_refused(sandboxes, tmp_path, section, reason):
    with pytest.raises(InvalidProgram, match=reason):
        sandboxes[0].load(STEPS + section, blobs=tmp_path)


def test_mutated_sections_are_read_exactly_or_refused():
    chance, refused = random.Random(1), set()
    entries = attach(b"", [Attachment("model", ID, 9), Attachment("a", ID, 1)])[14:]
    for _ in range(2000 * CASES):
        data, at = bytearray(entries), chance.randrange(len(entries))
        data[at : at + chance.randrange(3)] = chance.randbytes(chance.randrange(3))
        module = STEPS + raw_section(data)
        try:
            assert attach(STEPS, attachments(module)) == module
        except InvalidProgram as error:
            refused.add(error.args[0])
    assert refused == {"blobs"}


def test_a_program_that_earlier_releases_run_keeps_its_result(sandboxes, tmp_path):
    sandbox = sandboxes[0]
    fuel = sandbox.load(ECHO).run(b"text", 10**6).fuel
    for module in (ECHO + raw_section(b"\xffnotes") * 2, attach(ECHO, [Attachment("a", ID, 5)])):
        assert attachments(module) == []
        loaded = [sandbox.load(module), sandbox.load(module, blobs=tmp_path)]
        for program in (*loaded, sandbox.load_cached(program_id(module))):
            outcome = program.run(b"text", 10**6)
            assert (outcome.status, outcome.output, outcome.fuel) == (0, b"text", fuel)


@pytest.mark.parametrize("blob", ["model", "notes"])
@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        (lambda path, data: None, "No such file"),
        (lambda path, data: path.write_bytes(data + b"\n"), "bytes instead of"),
        (lambda path, data: path.write_bytes(data[:-1] + bytes([data[-1] ^ 1])), "does not match its id"),
        (lambda path, data: os.mkfifo(path), "not a regular file"),
    ],
)
def test_a_missing_or_damaged_blob_is_a_machine_failure(
    sandboxes, tiny_model, tmp_path, blob, damage, reason
):
    blobs = {"model": tiny_model.model_path.read_bytes(), "notes": b"text"}
    source = with_blobs(tmp_path, STEPS, **blobs)
    path = tmp_path / blob_id(blobs[blob]).hex()
    path.unlink()
    damage(path, blobs[blob])
    with pytest.raises(MachineFailure, match=f"{blob} blob.*{reason}.*install 0x{source.id.hex()}"):
        sandboxes[0].load(source.path.read_bytes(), blobs=tmp_path)


def test_compiled_code_never_runs_without_its_blobs(sandboxes, tiny_model):
    sandboxes[0].load(tiny_model.module(), blobs=tiny_model.folder)
    assert sandboxes[0].load_cached(tiny_model.program_id) is None
    with pytest.raises(BlobMissing, match="needs a model"):
        sandboxes[0].load(tiny_model.module())


@pytest.mark.parametrize("weights", [b"", b"no model"])
def test_an_intact_blob_that_is_no_model_makes_the_program_invalid(sandboxes, tmp_path, weights):
    with pytest.raises(InvalidProgram, match="blobs"):
        sandboxes[0].load(with_blobs(tmp_path, STEPS, model=weights).path.read_bytes(), blobs=tmp_path)


def test_no_enclave_image_is_compiled_for_a_model(tiny_model, tmp_path):
    start = "import sys, noria._core as core; sys.exit(core.enclave_main(sys.argv[1:]))"
    options = [
        "--module",
        tiny_model.program_path,
        "--cache",
        tmp_path / "cache",
        "--compile-to",
        tmp_path / "code",
    ]
    done = subprocess.run([sys.executable, "-c", start, *options], capture_output=True, text=True, timeout=60)
    assert "does not support programs with a model" in done.stderr
    assert not (tmp_path / "code").exists()
