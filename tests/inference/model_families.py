"""Small random models with the settings, tokenisers and extreme values of Llama 3.2, Qwen 2.5 and Qwen 3."""

import json
import math
import random
from pathlib import Path

import numpy as np

from tests.inference import tiny_model

_SHARED = tiny_model.CONFIG | {"hidden_size": 128, "vocab_size": 544, "max_position_embeddings": 4096}
_QWEN = _SHARED | {"rope_theta": 1e6, "rms_norm_eps": 1e-6, "rope_scaling": None, "use_sliding_window": False}
_SCALING = {"factor": 32.0, "low_freq_factor": 1.0, "high_freq_factor": 4.0}
CONFIGS = {
    "llama": _SHARED
    | {
        "tie_word_embeddings": True,
        "rope_theta": 500_000.0,
        "rope_scaling": _SCALING | {"rope_type": "llama3", "original_max_position_embeddings": 8192},
    },
    "qwen2": _QWEN | {"model_type": "qwen2", "sliding_window": 16, "max_window_layers": 1},
    "qwen3": _QWEN | {"model_type": "qwen3", "head_dim": 128, "tie_word_embeddings": True},
}
LLAMA_WORDS = (
    r"(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?\p{L}+|\p{N}{1,3}| ?[^\s\p{L}\p{N}]+[\r\n]*"
    r"|\s*[\r\n]+|\s+(?!\S)|\s+"
)
_LLAMA_NAMES = ["begin_of_text", "start_header_id", "end_header_id", "eot_id", "eom_id", "python_tag"]
_QWEN_NAMES = [f"<{end}{name}>" for name in ("tool_call", "tool_response", "think") for end in ("", "/")]


def tokens_of(family: str) -> list[int]:
    """Return a text. The rotary scaling only shows in a long one."""
    return [0, *(3 + byte for byte in random.Random(1).randbytes(4095 if family == "llama" else 511))]


def write_family(folder: Path, family: str, template: str = "", **changes) -> Path:
    folder.mkdir(parents=True, exist_ok=True)
    config, options = CONFIGS[family] | changes, {"eos_token": "<|im_end|>", "chat_template": template}
    if family == "llama":
        options |= {"bos_token": "<|begin_of_text|>", "add_bos_token": True}
    for name, content in {
        "config": config,
        "tokenizer": tokeniser(family),
        "tokenizer_config": options,
    }.items():
        (folder / f"{name}.json").write_text(json.dumps(content))
    write_weights(folder, weights(config))
    return folder


def write_weights(folder: Path, tensors: dict[str, np.ndarray]) -> None:
    flat = {name: (values.shape, values.ravel().tolist()) for name, values in tensors.items()}
    tiny_model.write_safetensors(folder / "model.safetensors", flat)


def tokeniser(family: str) -> dict:
    content, is_llama = tiny_model.tokeniser(), family == "llama"
    names = [f"<|{name}|>" for name in _LLAMA_NAMES] if is_llama else [*_QWEN_NAMES, "<|fim_prefix|>"]
    content["added_tokens"] += [
        content["added_tokens"][0] | {"id": number, "content": name, "special": is_llama}
        for number, name in enumerate(names, 512)
    ]
    pattern = LLAMA_WORDS if is_llama else LLAMA_WORDS.replace("{1,3}", "")
    words = {"type": "Split", "pattern": {"Regex": pattern}, "behavior": "Isolated", "invert": False}
    content["pre_tokenizer"]["pretokenizers"] = [words, content["decoder"] | {"use_regex": False}]
    content["model"]["ignore_merges"] = is_llama
    return content | {"normalizer": None if is_llama else {"type": "NFC"}}


def weights(config: dict) -> dict[str, np.ndarray]:
    chance, family, size = random.Random(0), config["model_type"], config.get("head_dim", 64)

    def noise(deviation, *shape):
        values = np.frombuffer(chance.randbytes(2 * math.prod(shape)), "<i2").reshape(shape)
        return values * (deviation / 19_000)

    # Embeddings are near 0.02, and the operators add about as much to the stream.
    deviations = {"embed_tokens": 0.02, "lm_head": 0.02, "q_proj": 0.13, "k_proj": 0.13, "gate_proj": 0.1}
    tensors = {
        name: noise(deviations.get(name.split(".")[-2], 0.03), *shape)
        if shape[1:]
        else 1 + noise(0.2, *shape)
        for name, (shape, _) in tiny_model.weights(config).items()
    }
    tensors["model.norm.weight"] *= 8
    for layer in range(config["num_hidden_layers"]):
        at = f"model.layers.{layer}.self_attn"
        if family == "qwen2":
            for role, deviation in {"q": 1, "k": 1, "v": 0.1}.items():
                tensors[f"{at}.{role}_proj.bias"] = noise(deviation, len(tensors[f"{at}.{role}_proj.weight"]))
            # The huge biases are in the pairs that turn slowly.
            tensors[f"{at}.k_proj.bias"][[size // 2 - 1, size - 2]] = 400, -250
            tensors[f"{at}.q_proj.bias"][size // 2 - 1] = 30
        if family == "qwen3":
            for role, outlier in {"q": 0.05, "k": 100}.items():
                tensors[f"{at}.{role}_norm.weight"] = gains = 1.4 + noise(0.4, size)
                gains[[size // 2 - 3, size - 3]] = outlier
    if family != "llama":
        _add_massive_activation(tensors)
    return tensors


def _add_massive_activation(tensors: dict[str, np.ndarray]) -> None:
    """Let one neuron write thousands into the stream at token 0, and give one quiet channel a gain of 100."""
    for name, values in tensors.items():
        if name.endswith(("o_proj.weight", "down_proj.weight")):
            values[:2] /= 100
    embedding, at = tensors["model.embed_tokens.weight"], "model.layers.0.mlp"
    embedding[:, :2] /= 100
    embedding[0, 0] = 2
    for role in ("gate", "up"):
        row = tensors[f"{at}.{role}_proj.weight"][0]
        row[:], row[0] = 0, 6
    tensors[f"{at}.down_proj.weight"][5, 0] = 2
    tensors["model.layers.1.post_attention_layernorm.weight"][1] = 100
