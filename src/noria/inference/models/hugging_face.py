"""Read a model from a Hugging Face folder."""

from __future__ import annotations

import re
from collections.abc import Iterator
from decimal import ROUND_HALF_EVEN, Context, Decimal, localcontext
from functools import partial
from pathlib import Path
from typing import Annotated, Final

import msgspec

from noria.inference.models.errors import InvalidModelFile, shown
from noria.inference.models.files import (
    HEADER_BYTES_MAX,
    decode_json,
    malformed,
    read_json,
    read_start,
    truncated,
    validate,
)
from noria.inference.models.hugging_face_tokeniser import read_tokeniser
from noria.inference.models.source import (
    BLOCKS,
    DIMENSIONS_MAX,
    TENSORS_MAX,
    Count,
    Settings,
    Source,
    StoredTensor,
    architecture_settings,
    refuse_operators,
)

_GGUF_NAMES: Final = {
    "embed_tokens": "token_embd",
    "norm": "output_norm",
    "lm_head": "output",
    "input_layernorm": "attn_norm",
    "self_attn.q_proj": "attn_q",
    "self_attn.k_proj": "attn_k",
    "self_attn.v_proj": "attn_v",
    "self_attn.q_norm": "attn_q_norm",
    "self_attn.k_norm": "attn_k_norm",
    "self_attn.o_proj": "attn_output",
    "post_attention_layernorm": "ffn_norm",
    "mlp.gate_proj": "ffn_gate",
    "mlp.up_proj": "ffn_up",
    "mlp.down_proj": "ffn_down",
}
_TENSOR: Final = re.compile(r"(?:model\.)?(?:layers\.(\d+)\.)?(.+)\.(\w+)")


class _Architecture(msgspec.Struct):
    """The field of ``config.json`` that is read first, so that an unknown architecture is named."""

    model_type: str


class _Rotary(msgspec.Struct):
    """The rotary position settings in ``config.json``."""

    rope_type: str | None = None
    type: str = "default"
    rope_theta: float | None = None
    partial_rotary_factor: float = 1
    full_attention: object = None


class _Quantisation(msgspec.Struct):
    """The `quantization_config` in ``config.json``. It is read only to name the method in the refusal."""

    quant_method: str = "unknown"


class _Config(msgspec.Struct):
    """The fields of ``config.json`` that define the model, or that show an unsupported operator."""

    model_type: str
    vocab_size: Count
    hidden_size: Count
    intermediate_size: Count
    num_hidden_layers: Count
    num_attention_heads: Count
    num_key_value_heads: Count | None = None
    head_dim: Count | None = None
    max_position_embeddings: Count = 2048
    rms_norm_eps: float = 1e-6
    tie_word_embeddings: bool = False
    hidden_act: str = "silu"
    rope_theta: float = 10_000
    rope_scaling: dict[str, object] | None = None
    rope_parameters: dict[str, object] | None = None
    partial_rotary_factor: float = 1
    quantization_config: _Quantisation | None = None
    use_sliding_window: bool | None = None
    sliding_window: object = 4096
    max_window_layers: int | None = None
    layer_types: list[str] | None = None


def read_folder(folder: Path) -> Source:
    """Read and check everything but the weights. Raise `ModelProblem` or `InvalidTokeniser`."""
    path = folder / "config.json"
    if not path.exists():
        raise InvalidModelFile(f"{folder} has no config.json; name a Hugging Face folder or a GGUF file")
    implied = architecture_settings(folder, read_json(path, _Architecture).model_type)
    config = read_json(path, _Config)
    parameters = config.rope_scaling or config.rope_parameters or {}
    rotary = validate(path, parameters, _Rotary)
    refuse_operators(folder, _unsupported(config, rotary))
    values = {
        "vocabulary": config.vocab_size,
        "width": config.hidden_size,
        "hidden": config.intermediate_size,
        "layers": config.num_hidden_layers,
        "heads": config.num_attention_heads,
        "key_heads": config.num_key_value_heads or config.num_attention_heads,
        "head_size": config.head_dim or config.hidden_size // config.num_attention_heads,
        "context": config.max_position_embeddings,
        "epsilon": config.rms_norm_eps,
        "rotary_base": rotary.rope_theta or config.rope_theta,
        "tied": config.tie_word_embeddings,
        "split_pairs": True,
    }
    settings = validate(path, values | implied, Settings)
    if (rotary.rope_type or rotary.type) == "llama3":
        scaling = validate(path, parameters, LlamaScaling)
        divisors = scaling.divisors(settings.rotary_base, settings.head_size // 2)
        settings = msgspec.structs.replace(settings, rotary_divisors=divisors)
    # Old files also store the rotary frequencies, which follow from the settings.
    tensors = {
        _gguf_name(name): tensor
        for name, tensor in read_tensors(folder).items()
        if not name.endswith(".rotary_emb.inv_freq")
    }
    if settings.tied and "output.weight" in tensors:
        tensors.setdefault("token_embd.weight", tensors.pop("output.weight"))
    return Source(folder, settings, tensors, partial(read_tokeniser, folder, settings.vocabulary))


def _unsupported(config: _Config, rotary: _Rotary) -> Iterator[str]:
    if config.hidden_act not in ("silu", "swish"):
        yield f"{config.hidden_act} activation"
    if (scaling := rotary.rope_type or rotary.type) not in ("default", "llama3"):
        yield f"{scaling} rotary scaling"
    if config.partial_rotary_factor != 1 or rotary.partial_rotary_factor != 1:
        yield "partial rotary positions"
    if rotary.full_attention:
        yield "rotary settings for each type of layer"
    if config.model_type != "llama":
        yield from set(config.layer_types or ()) - {"full_attention"}
        # Qwen's files name a window even if no layer uses it.
        has_window = config.use_sliding_window and config.sliding_window and not config.layer_types
        if has_window and (config.max_window_layers or 0) < config.num_hidden_layers:
            yield "sliding_attention"
    if config.quantization_config:
        yield f"{config.quantization_config.quant_method} quantisation"


def _gguf_name(name: str) -> str:
    if not (match := _TENSOR.fullmatch(name)):
        return name
    layer, role, kind = match.groups()
    return (f"blk.{layer}." if layer else "") + f"{_GGUF_NAMES.get(role, role)}.{kind}"


# The rotary scaling of Llama 3.1 and 3.2, in decimals: a C library's last bits would change ids.


_TURN: Final = Decimal("6.283185307179586476925286766559")
_PAIRS_MAX: Final = 1024
"""Bounds the work. The engine refuses such a head later."""

_Bound = Annotated[float, msgspec.Meta(gt=0, le=1e12)]


class LlamaScaling(msgspec.Struct):
    """The parameters of the rotary type ``llama3``."""

    factor: Annotated[float, msgspec.Meta(ge=1, le=1e6)]
    low_freq_factor: _Bound
    high_freq_factor: _Bound
    original_max_position_embeddings: _Bound

    def divisors(self, base: float, pairs: int) -> tuple[float, ...]:
        """Return 1 for pairs that turn often in the original context, and up to `factor` for slower ones."""
        with localcontext(Context(prec=30, rounding=ROUND_HALF_EVEN)):
            factor, low, high, context = map(Decimal, msgspec.structs.astuple(self))
            logarithm = Decimal(base).ln()
            divisors = []
            for pair in range(min(pairs, _PAIRS_MAX)):
                turns = context / _TURN / (logarithm * pair / pairs).exp()
                kept = 0 if turns <= low else 1 if turns >= high else (turns - low) / (high - low)
                divisors.append(float(factor / (1 + kept * (factor - 1))))
        return tuple(divisors)


# List the tensors in a folder's safetensors files.


SHARDS_MAX: Final = 64

_Size = Annotated[int, msgspec.Meta(ge=0, le=1 << 62)]


class _TensorEntry(msgspec.Struct):
    """A tensor's description in the header of a safetensors file."""

    dtype: str
    shape: Annotated[tuple[_Size, ...], msgspec.Meta(max_length=DIMENSIONS_MAX)]
    data_offsets: tuple[_Size, _Size]


class _ShardIndex(msgspec.Struct):
    """The file that lists the shards of a model. It maps each tensor's name to a file's name."""

    weight_map: dict[str, str]


def read_tensors(folder: Path) -> dict[str, StoredTensor]:
    """Return the tensors of ``model.safetensors`` or its shards, or raise `InvalidModelFile`."""
    tensors: dict[str, StoredTensor] = {}
    for path in _shards(folder):
        data = read_start(path)
        start = 8 + int.from_bytes(data[:8], "little")
        if start > HEADER_BYTES_MAX:
            raise malformed(path, f"its header exceeds {HEADER_BYTES_MAX >> 20} MiB")
        if start > len(data):
            raise truncated(path)
        entries = decode_json(path, data[8:start], dict[str, msgspec.Raw])
        entries.pop("__metadata__", None)
        if len(tensors) + len(entries) > TENSORS_MAX:
            raise malformed(path, "it declares too many tensors")
        for name, text in entries.items():
            if name in tensors:
                raise malformed(path, f"{shown(name)} occurs twice")
            entry = decode_json(path, text, _TensorEntry)
            begin, end = entry.data_offsets
            tensors[name] = StoredTensor(path, start + begin, entry.dtype, entry.shape)
            if entry.dtype in BLOCKS and tensors[name].size_bytes != end - begin:
                raise malformed(path, f"the size of {shown(name)} does not match its shape")
    return tensors


def _shards(folder: Path) -> list[Path]:
    single = folder / "model.safetensors"
    index = folder / "model.safetensors.index.json"
    if single.exists():
        return [single]
    if not index.exists():
        raise InvalidModelFile(
            f"{folder} has no {single.name}; download that file, as Noria does not read PyTorch or ONNX files"
        )
    names = sorted(set(read_json(index, _ShardIndex).weight_map.values()))
    if len(names) > SHARDS_MAX:
        raise malformed(index, f"it names more than {SHARDS_MAX} files")
    for name in names:
        if not re.fullmatch(r"[\w.-]{1,200}\.safetensors", name):
            raise malformed(index, f"'{shown(name)}' is not a safetensors file in the same folder")
    return [folder / name for name in names]
