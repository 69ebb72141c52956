"""A real model, which `scripts/fetch-models` downloads, loads by name in a jail."""

import pytest

from noria import NativeExecutor
from tests.native.jails import require_jail

MODEL = "Xenova/all-MiniLM-L6-v2"
FILES = "onnx/model_quantized.onnx", "tokenizer.json"
TEXTS = "A cat sleeps on the sofa.", "The kitten is napping.", "Interest rates have risen."


def embed(text, model=MODEL):
    import onnxruntime
    from huggingface_hub import hf_hub_download
    from tokenizers import Tokenizer

    weights, vocabulary = (hf_hub_download(model, name) for name in FILES)
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1
    tokens = Tokenizer.from_file(vocabulary).compile().encode(text)
    inputs = {
        "input_ids": [tokens.ids],
        "attention_mask": [tokens.attention_mask],
        "token_type_ids": [tokens.type_ids],
    }
    vectors = onnxruntime.InferenceSession(weights, options).run(None, inputs)[0][0]
    return vectors[: sum(tokens.attention_mask)].mean(axis=0)


@pytest.mark.long
def test_a_jail_embeds_texts_as_this_process_does(monkeypatch):
    require_jail()
    pytest.importorskip("onnxruntime")
    hub = pytest.importorskip("huggingface_hub")
    if not all(isinstance(hub.try_to_load_from_cache(MODEL, name), str) for name in FILES):
        pytest.skip(f"Hugging Face has not delivered {MODEL}: run scripts/fetch-models")
    with monkeypatch.context() as patch:
        patch.setattr(hub.constants, "HF_HUB_OFFLINE", True)
        wanted = [embed(text).tolist() for text in TEXTS]
    with NativeExecutor.local(1, files=[f"hf://{MODEL}"]) as executor:
        cat, kitten, rates = executor.map(embed, TEXTS)
        error = executor.submit(embed, "", "lab/unsent").exception()
    assert [cat.tolist(), kitten.tolist(), rates.tolist()] == wanted
    assert cat @ kitten > cat @ rates
    assert 'files=["hf://lab/unsent"]' in "".join(error.__notes__)
