"""Llama 3.2, Qwen 2.5 and Qwen 3 give the logits that `record_families.py` got from `transformers`."""

import json
from pathlib import Path

import numpy as np
import pytest
import tokenizers

from noria import _core
from noria.inference.engine.language_model import LanguageModel
from noria.inference.models.errors import ModelProblem
from noria.inference.models.hugging_face import LlamaScaling
from noria.inference.models.importer import import_model, read_source
from noria.inference.models.source import Settings
from noria.work.units.ids import blob_id
from tests.inference.gguf_copy import read_tensors, write_gguf
from tests.inference.model_families import CONFIGS, tokens_of, write_family, write_weights

pytestmark = pytest.mark.slow

RECORDED = json.loads(Path(__file__).with_name("recorded_logits.json").read_text())
DIVISORS = (500_000 ** -(np.arange(32) / 32) / RECORDED["llama"]["frequencies"]).round(6).astype("f4")
ERROR_MAX = 0.05
"""The mean error of the best logits, which are near 5. It comes from the weights' eight bits."""
LLAMA = "<|start_header_id|>assistant<|end_header_id|>"
QWEN = "<|im_start|>assistant\n enable_thinking"


def logit_error(path, store, family):
    context, recorded, errors = _core.ModelContext(import_model(path, store).model_path), RECORDED[family], []
    steps = np.reshape(tokens_of(family), (32, -1)).tolist()
    for step, tokens, logits in zip(steps, recorded["tokens"], recorded["logits"], strict=True):
        scores = dict(np.frombuffer(context.step(step, 1), "<i4").reshape(-1, 2).tolist())
        errors += [scores.get(token, 0) / 4096 - logit for token, logit in zip(tokens, logits, strict=True)]
    return np.abs(errors).mean()


def gguf_of(folder, divisors=None):
    def change(writer):
        if divisors is not None:
            writer.add_tensor("rope_freqs.weight", divisors)

    return write_gguf(folder, folder / "copy.gguf", change=change)


@pytest.mark.long
@pytest.mark.parametrize("family", CONFIGS)
def test_both_file_formats_give_the_recorded_logits_and_one_tokeniser(tmp_path, store, family):
    folder = write_family(tmp_path, family, LLAMA if family == "llama" else QWEN)
    assert logit_error(folder, store, family) < ERROR_MAX
    assert logit_error(gguf_of(folder, DIVISORS if family == "llama" else None), store, family) < ERROR_MAX
    assert len({model.tokeniser_id for model in store.installed()}) == 1
    model = LanguageModel.open(store.installed()[0])
    assert (model.has_chat, model.can_think) == (True, family != "llama")


@pytest.mark.long
@pytest.mark.parametrize("part", ["q_proj.bias", "k_proj.bias", "v_proj.bias", "q_norm", "k_norm"])
def test_the_comparison_notices_a_missing_tensor(tmp_path, store, part):
    family, neutral = ("qwen2", 0) if "bias" in part else ("qwen3", 1)
    tensors = read_tensors(write_family(tmp_path, family))
    write_weights(tmp_path, tensors | {name: 0 * tensors[name] + neutral for name in tensors if part in name})
    assert logit_error(tmp_path, store, family) > 5 * ERROR_MAX


@pytest.mark.long
def test_the_comparison_notices_missing_rotary_scaling(tmp_path, store):
    assert logit_error(write_family(tmp_path, "llama", rope_scaling=None), store, "llama") > 5 * ERROR_MAX


def test_the_rotary_divisors_equal_the_recorded_ones():
    assert LlamaScaling(32, 1, 4, 8192).divisors(500_000, 32) == pytest.approx(DIVISORS, rel=1e-5)


@pytest.mark.long
@pytest.mark.parametrize(
    ("family", "start"),
    [("llama", "19675fba4d8689ea"), ("qwen2", "f6f6abe328269d1c"), ("qwen3", "2f49c69df48180c0")],
)
def test_every_machine_and_layout_gives_one_id(tmp_path, store, family, start):
    model = import_model(write_family(tmp_path, family, LLAMA if family == "llama" else QWEN), store)
    (tmp_path / "config.json").write_text(json.dumps(RECORDED[family]["config"]))
    path = tmp_path / "tokenizer.json"
    path.write_text(tokenizers.Tokenizer.from_file(str(path)).to_str(), "utf-8")
    assert import_model(tmp_path, store) == model
    assert model.program_id.hex()[:16] == start


@pytest.mark.parametrize(("template", "start"), [(LLAMA, "c3c396aaf1bb443b"), (QWEN, "79e4d60f58f95619")])
def test_a_model_that_a_release_could_import_keeps_its_tokeniser(tmp_path, template, start):
    source = read_source(write_family(tmp_path, "llama", template, rope_scaling=None))
    assert blob_id(source.tokeniser).hex()[:16] == start


@pytest.mark.long
@pytest.mark.parametrize("divisors", [DIVISORS[1:], DIVISORS / 2, DIVISORS * np.nan, DIVISORS.astype("f2")])
def test_invalid_divisors_are_refused(tmp_path, divisors):
    with pytest.raises(ModelProblem, match=r"rotary scaling|rope_freqs"):
        read_source(gguf_of(write_family(tmp_path, "llama"), divisors))


def test_the_engine_accepts_the_shape_of_qwen_3_8b():
    shape = Settings(151936, 4096, 12288, 36, 32, 8, 128, 40960, 1e-6, 1e6, False, True, head_norms=True)
    assert _core.ModelImport(shape).context_max > 8192
