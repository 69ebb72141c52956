"""Copy a Hugging Face folder to a GGUF file with llama.cpp's `gguf` package, independently of Noria."""

import json
from pathlib import Path

import gguf
import numpy as np


def read_tensors(folder: Path) -> dict[str, np.ndarray]:
    data = np.fromfile(folder / "model.safetensors", np.uint8)
    start = 8 + int(data[:8].view("<u8")[0])
    header = json.loads(data[8:start].tobytes())
    header.pop("__metadata__", None)
    tensors = {}
    for name, entry in header.items():
        raw = data[start:][slice(*entry["data_offsets"])]
        if entry["dtype"] == "BF16":
            raw = raw.view("<u2").astype("<u4") << 16
        tensors[name] = raw.view("<f4").reshape(entry["shape"])
    return tensors


def write_gguf(folder: Path, path: Path, encoding: str = "F32", *, change=lambda writer: None) -> Path:
    """Store the matrices in `encoding`. `change` may edit the writer before it writes."""
    config = json.loads((folder / "config.json").read_bytes())
    writer = gguf.GGUFWriter(path, config["model_type"])
    writer.add_block_count(config["num_hidden_layers"])
    writer.add_context_length(config["max_position_embeddings"])
    writer.add_embedding_length(config["hidden_size"])
    writer.add_feed_forward_length(config["intermediate_size"])
    writer.add_head_count(config["num_attention_heads"])
    writer.add_head_count_kv(config["num_key_value_heads"])
    writer.add_layer_norm_rms_eps(config["rms_norm_eps"])
    writer.add_rope_freq_base(config["rope_theta"])
    head_size = config.get("head_dim", config["hidden_size"] // config["num_attention_heads"])
    if "head_dim" in config:
        writer.add_key_length(head_size)
    writer.add_rope_dimension_count(head_size)
    _add_tokeniser(writer, folder, config["vocab_size"])
    names = gguf.get_tensor_name_map(gguf.MODEL_ARCH[writer.arch.upper()], config["num_hidden_layers"])
    for name, values in read_tensors(folder).items():
        if writer.arch == "llama" and name.endswith(("q_proj.weight", "k_proj.weight")):
            halves = values.reshape(-1, 2, head_size // 2, values.shape[1])
            values = halves.swapaxes(1, 2).reshape(values.shape)
        kind = gguf.GGMLQuantizationType[encoding if values.ndim == 2 else "F32"]
        writer.add_tensor(
            names.get_name(name, (".weight", ".bias")), gguf.quantize(values, kind), raw_dtype=kind
        )
    change(writer)
    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()
    return path


def _add_tokeniser(writer: gguf.GGUFWriter, folder: Path, rows: int) -> None:
    tokeniser = json.loads((folder / "tokenizer.json").read_bytes())
    tokens = [(f"[PAD{number}]", "UNUSED") for number in range(rows)]
    for name, number in tokeniser["model"]["vocab"].items():
        tokens[number] = name, "NORMAL"
    for token in tokeniser["added_tokens"]:
        is_control = token["special"] or token["content"].startswith("<|")
        tokens[token["id"]] = token["content"], "CONTROL" if is_control else "USER_DEFINED"
    is_llama_3 = tokeniser["model"].get("ignore_merges")
    writer.add_tokenizer_model("gpt2")
    writer.add_tokenizer_pre("qwen2" if tokeniser["normalizer"] else "llama-bpe" if is_llama_3 else "smollm")
    writer.add_token_list([name for name, _ in tokens])
    writer.add_token_types([gguf.TokenType[kind] for _, kind in tokens])
    gguf.SpecialVocab(folder, load_merges=True).add_to_gguf(writer, quiet=True)
