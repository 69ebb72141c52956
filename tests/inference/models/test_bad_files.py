"""The importer names what is wrong with a file, and no file makes it fail in another way."""

import json
import os
import random
import struct

import gguf
import numpy as np
import pytest

from noria import _core
from noria.inference.models.errors import InvalidModelFile, ModelProblem, UnsupportedModel
from noria.inference.models.files import HEADER_BYTES_MAX
from noria.inference.models.gguf import _ENCODINGS, read_header
from noria.inference.models.importer import read_source
from tests.cases import CASES
from tests.inference.gguf_copy import write_gguf
from tests.inference.model_families import write_family
from tests.inference.tiny_model import weights, write_safetensors

POINTER = b"version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 269060552\n"
NORM = "model.norm.weight"


def edit(path, change):
    """Change a JSON file, or the JSON header of a safetensors file."""
    data, is_json = path.read_bytes(), path.suffix == ".json"
    start, end = (0, len(data)) if is_json else (8, 8 + int.from_bytes(data[:8], "little"))
    content = json.loads(data[start:end])
    change(content)
    text = json.dumps(content).encode()
    path.write_bytes(text if is_json else struct.pack("<Q", len(text)) + text + data[end:])


@pytest.mark.parametrize(
    ("name", "changes", "reason"),
    [
        ("config", {"model_type": "gpt2", "hidden_size": None}, "architecture 'gpt2'"),
        ("config", {"model_type": "\x1b[2J" * 1000}, r"architecture '(\?\[2J){15}'"),
        ("config", {"hidden_act": "gelu", "rope_scaling": {"type": "yarn"}}, "gelu activation, yarn rotary"),
        ("config", {"rope_parameters": {"rope_type": "longrope"}}, "longrope rotary scaling"),
        ("config", {"rope_parameters": {"full_attention": {"rope_theta": 5}}}, "each type of layer"),
        ("config", {"model_type": "qwen3_moe"}, "architecture 'qwen3_moe'"),
        ("config", {"model_type": "qwen2", "use_sliding_window": True}, "sliding_attention"),
        ("config", {"model_type": "qwen3", "layer_types": ["sliding_attention"]}, "sliding_attention"),
        ("config", {"partial_rotary_factor": 0.5}, "partial rotary"),
        ("config", {"quantization_config": {"quant_method": "awq"}}, "awq quantisation"),
        ("config", {"head_dim": 48}, "head size is 48"),
        (
            "config",
            {"hidden_size": 4096, "intermediate_size": 8192, "num_hidden_layers": 96, "head_dim": 64},
            "size in bytes",
        ),
        ("tokenizer", {"model": {"type": "Unigram", "vocab": [["a", 0.5]]}}, "Unigram"),
        ("tokenizer", {"model": {"byte_fallback": True, "vocab": {}}}, "SentencePiece"),
        ("tokenizer", {"model": {"end_of_word_suffix": "</w>", "vocab": {}}}, "suffix"),
        ("tokenizer", {"model": {"ignore_merges": True, "vocab": {}}}, "ignore_merges"),
        ("tokenizer", {"normalizer": {"type": "NFC"}}, "normaliser NFC"),
        ("tokenizer", {"pre_tokenizer": {"type": "Metaspace"}}, "Metaspace"),
        ("tokenizer", {"pre_tokenizer": {"type": "ByteLevel", "add_prefix_space": True}}, "ByteLevel"),
        (
            "tokenizer",
            {"added_tokens": [{"id": 512, "content": "<pad>"}]},
            "no weights for the token '<pad>'",
        ),
    ],
)
def test_a_folder_s_unsupported_feature_is_named(folder, name, changes, reason):
    edit(folder / f"{name}.json", lambda content: content.update(changes))
    with pytest.raises(UnsupportedModel, match=reason):
        read_source(folder)


@pytest.mark.long
@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda writer: writer.add_string("general.architecture", "mamba"), "architecture 'mamba'"),
        (lambda writer: writer.add_rope_scaling_type(gguf.RopeScalingType.YARN), "type=yarn"),
        (lambda writer: writer.add_expert_count(8), "expert_count=8"),
        (lambda writer: writer.add_rope_scaling_factor(4), "scaling.factor=4"),
        (
            lambda writer: writer.add_tensor("blk.1.attn_q.bias", np.ones(64, "f4")),
            "operators: blk.N.attn_q.bias",
        ),
        (lambda writer: writer.add_tokenizer_model("llama"), "SentencePiece"),
        (lambda writer: writer.add_tokenizer_pre("tekken"), "tekken"),
        (lambda writer: writer.add_uint16("split.count", 2), "--merge"),
    ],
)
def test_a_gguf_file_s_unsupported_feature_is_named(folder, change, reason):
    with pytest.raises(UnsupportedModel, match=reason):
        read_source(write_gguf(folder, folder / "tiny.gguf", change=change))


def test_an_unsupported_number_format_is_named(folder):
    assert all(gguf.GGMLQuantizationType(number).name == name for number, name in _ENCODINGS.items())
    with pytest.raises(UnsupportedModel, match=r"as type 39; choose .*Q8_0"):
        read_source(write_gguf(folder, folder / "tiny.gguf", "MXFP4"))


def test_rows_must_be_whole_blocks(folder):
    def change(writer):
        writer.tensors[0]["output.weight"].dtype = gguf.GGMLQuantizationType.Q6_K

    with pytest.raises(InvalidModelFile, match="not whole blocks of Q6_K"):
        read_source(write_gguf(folder, folder / "tiny.gguf", change=change))


@pytest.mark.parametrize("name", ["tiny.gguf", "model.safetensors", "tokenizer.json"])
def test_a_failed_download_is_recognised(folder, name):
    write_gguf(folder, folder / "tiny.gguf")
    path = folder / name
    source, whole = path if name == "tiny.gguf" else folder, path.read_bytes()
    remains = {whole[:length]: "truncated" for length in (0, 3, 1000, len(whole) // 2, -1)}
    for content, reason in (remains | {POINTER: "git lfs pull", b"<!DOCTYPE html>": "web page"}).items():
        path.write_bytes(content)
        with pytest.raises(InvalidModelFile, match=f"{name} .*{reason}"):
            read_source(source)
    path.unlink()
    with pytest.raises(InvalidModelFile, match=name):
        read_source(source)
    os.mkfifo(path)
    with pytest.raises(InvalidModelFile, match="not a regular file"):
        read_source(source)


def test_a_file_that_shrinks_during_the_import_is_refused(folder):
    source = read_source(folder)
    os.truncate(folder / "model.safetensors", 200_000)
    with pytest.raises(InvalidModelFile, match="truncated"):
        source.convert()


@pytest.mark.parametrize("value", ["nan", "inf"])
def test_weights_must_be_finite(folder, value):
    tensors = weights()
    tensors["lm_head.weight"][1][5] = float(value)
    write_safetensors(folder / "model.safetensors", tensors)
    with pytest.raises(InvalidModelFile, match="tensor Output"):
        read_source(write_gguf(folder, folder / "tiny.gguf", "F16")).convert()


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda header: header.pop(NORM), "lacks the tensors output_norm"),
        (lambda header: header[NORM].update(shape=[2, 32]), r"shape \(2, 32\)"),
        (lambda header: header[NORM].update(shape=[63]), "does not match its shape"),
        (lambda header: header[NORM].update(data_offsets=[0, 256]), "overlaps"),
        (lambda header: header.update(dict.fromkeys(range(20_000))), "too many tensors"),
    ],
)
def test_tensors_must_match_the_settings(folder, change, reason):
    edit(folder / "model.safetensors", change)
    with pytest.raises(InvalidModelFile, match=reason):
        read_source(folder)


def test_shards_must_be_in_the_folder(folder):
    (folder / "model.safetensors").rename(folder.parent / "other.safetensors")
    (folder / "model.safetensors.index.json").write_text('{"weight_map": {"a": "../other.safetensors"}}')
    with pytest.raises(InvalidModelFile, match="same folder"):
        read_source(folder)


def test_json_is_bounded_in_depth_and_size(folder):
    (folder / "config.json").write_text('{"a":' * 100_000)
    with pytest.raises(InvalidModelFile, match="malformed"):
        read_source(folder)
    os.truncate(folder / "config.json", HEADER_BYTES_MAX + 1)
    with pytest.raises(InvalidModelFile, match="exceeds 32 MiB"):
        read_source(folder)


@pytest.mark.parametrize(
    ("layout", "values", "reason"),
    [
        ("I", [1], "version 1"),
        ("I", [3 << 24], "big-endian"),
        ("IQ", [3, 2**60], "too many tensors"),
        ("IQQ", [3, 0, 2**60], "too many metadata keys"),
        ("IQQQ", [3, 0, 1, 2**60], "exceeds 32 MiB"),
        ("IQQQIIQ", [3, 0, 1, 0, 9, 8, 2**60], "too many array elements"),
        ("IQQQIIQ", [3, 0, 1, 0, 9, 9, 1], "nests arrays"),
        ("IQQQI", [3, 1, 0, 0, 2**30], "too many dimensions"),
        ("IQQQIBQIB", [3, 0, 2, *[0] * 6], "occurs twice"),
        ("IQQQ17sII", [3, 0, 1, 17, b"general.alignment", 4, 0], "alignment is 0"),
    ],
)
def test_a_gguf_header_is_bounded(tmp_path, layout, values, reason):
    (tmp_path / "model").write_bytes(b"GGUF" + struct.pack(f"<{layout}", *values))
    with pytest.raises(ModelProblem, match=reason):
        read_source(tmp_path / "model")


def outcome(path):
    try:
        source = read_source(path)
        assert len(source.float_losses([1, 2])) == len(_core.model_losses(source.convert(), [1, 2]))
    except ModelProblem as problem:
        return str(problem)
    return "imported"


def assert_varied_lines(outcomes):
    assert len(outcomes) > 10
    assert all(line.isprintable() and len(line) < 800 for line in outcomes)


@pytest.mark.long
def test_random_damage_to_a_gguf_header(folder):
    path, chance, outcomes = write_gguf(folder, folder / "tiny.gguf", "Q4_1"), random.Random(0), set()
    whole, end = path.read_bytes(), min(tensor.offset for tensor in read_header(path)[1].values())
    for _ in range(200 * CASES):
        data = bytearray(whole)
        for _ in range(chance.randint(1, 2)):
            # The settings are at the start, and the table of tensors is at the end.
            position = chance.choice(chance.choice([range(600), range(end), range(end - 1600, end + 100)]))
            data[position] = chance.choice([0, 1, 8, 9, 255, chance.randrange(256)])
        path.write_bytes(data)
        outcomes.add(outcome(path))
    assert_varied_lines(outcomes)


@pytest.mark.long
@pytest.mark.parametrize("family", [None, "llama", "qwen2"])
def test_random_values_in_a_folder(folder, family):
    paths = [write_family(folder, family) / "config.json"] if family else sorted(folder.iterdir())
    chance, outcomes = random.Random(0), set()
    values = [None, True, -1, 0, 1, 33, 2**32 - 1, 2**64, 1e300, 0.5, "", "a\n", "\ud800", [], [-1], [[]], {}]

    def damage(parent):
        key = chance.choice(list(parent) if isinstance(parent, dict) else range(len(parent)))
        if parent[key] and isinstance(parent[key], dict | list) and chance.random() < 0.8:
            damage(parent[key])
        else:
            parent[key] = chance.choice(values)

    for path in paths * 50 * CASES:
        whole = path.read_bytes()
        edit(path, damage)
        outcomes.add(outcome(folder))
        path.write_bytes(whole)
    assert_varied_lines(outcomes)
