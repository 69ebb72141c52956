"""Read a model from a GGUF file, the format of llama.cpp."""

from __future__ import annotations

import struct
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
from msgspec import field

from noria.inference.engine.errors import InvalidTokeniser
from noria.inference.engine.vocabulary import tokeniser_blob
from noria.inference.models.errors import InvalidModelFile, UnsupportedModel, shown
from noria.inference.models.files import HEADER_BYTES_MAX, malformed, read_start, truncated, validate
from noria.inference.models.source import (
    DIMENSIONS_MAX,
    TENSORS_MAX,
    Count,
    Settings,
    Source,
    StoredTensor,
    architecture_settings,
    refuse_operators,
)

_NORMAL: Final = 1
_ADDED: Final = 4
_DIVISORS_BYTES_MAX: Final = 4096
_SCHEMES: Final = {"llama": "SentencePiece", "bert": "WordPiece", "t5": "Unigram"}


class _Shape(msgspec.Struct):
    """The keys of a GGUF file that give the model's dimensions, without the architecture's prefix."""

    embedding_length: Count
    feed_forward_length: Count
    block_count: Count
    context_length: Count
    heads: Count = field(name="attention.head_count")
    epsilon: float = field(name="attention.layer_norm_rms_epsilon")
    key_heads: Count | None = field(name="attention.head_count_kv", default=None)
    head_size: Count | None = field(name="attention.key_length", default=None)
    rotary_base: float = field(name="rope.freq_base", default=10_000.0)


class _GgufTokeniser(msgspec.Struct, rename="tokenizer.ggml.{}".format):
    """The keys of a GGUF file that describe its tokeniser."""

    tokens: list[str]
    merges: list[str]
    token_type: list[int]
    pre: str = "default"
    bos_token_id: int | None = None
    eos_token_id: int | None = None
    eot_token_id: int | None = None
    eom_token_id: int | None = None
    add_bos_token: bool | None = None
    chat_template: str | None = field(name="tokenizer.chat_template", default=None)


def read_gguf(path: Path) -> Source:
    """Read and check everything but the weights. Raise `ModelProblem` or `InvalidTokeniser`."""
    metadata, tensors = read_header(path)
    if metadata.get("split.count", 1) not in (0, 1):
        raise UnsupportedModel(f"{path} is one part of a model; join the parts with llama-gguf-split --merge")
    architecture = shown(metadata.get("general.architecture"))
    implied = architecture_settings(path, architecture)
    prefix = f"{architecture}."
    own = {key.removeprefix(prefix): value for key, value in metadata.items() if key.startswith(prefix)}
    shape = validate(path, own, _Shape)
    head_size = shape.head_size or shape.embedding_length // shape.heads
    supported: dict[str, tuple[object, ...]] = {
        "expert_count": (0,),
        "attention.causal": (True,),
        "attention.scale": (0,),
        "attention.sliding_window": (0,),
        "rope.dimension_count": (head_size,),
        "rope.scale_linear": (0, 1),
        "rope.scaling.factor": (0, 1),
        "rope.scaling.type": ("none", "linear"),
    }
    refuse_operators(
        path,
        (f"{prefix}{key}={value}" for key, value in own.items() if value not in supported.get(key, [value])),
    )
    if (scheme := shown(metadata.get("tokenizer.ggml.model"))) != "gpt2":
        raise InvalidTokeniser(f"its type is {_SCHEMES.get(scheme, scheme)}, not byte-level BPE")
    tokeniser = validate(path, metadata, _GgufTokeniser)
    settings = {
        "vocabulary": len(tokeniser.tokens),
        "width": shape.embedding_length,
        "hidden": shape.feed_forward_length,
        "layers": shape.block_count,
        "heads": shape.heads,
        "key_heads": shape.key_heads or shape.heads,
        "head_size": head_size,
        "context": shape.context_length,
        "epsilon": shape.epsilon,
        "rotary_base": shape.rotary_base,
        "tied": "output.weight" not in tensors,
        # The converter reorders the rows of queries and keys only for Llama.
        "split_pairs": architecture != "llama",
        "rotary_divisors": _divisors(tensors.pop("rope_freqs.weight", None)),
    }
    return Source(path, validate(path, settings | implied, Settings), tensors, partial(_blob, tokeniser))


def _divisors(tensor: StoredTensor | None) -> tuple[float, ...]:
    if tensor is None:
        return ()
    if tensor.encoding != "F32" or not 0 < tensor.size_bytes <= _DIVISORS_BYTES_MAX:
        raise malformed(tensor.path, "rope_freqs.weight is not a short vector in F32")
    return struct.unpack(f"<{tensor.size_bytes // 4}f", tensor.read())


def _blob(tokeniser: _GgufTokeniser, extended: bool) -> bytes:
    if len(tokeniser.token_type) != len(tokeniser.tokens):
        raise InvalidTokeniser("it does not give one type for each token")
    ends = {tokeniser.eos_token_id, tokeniser.eot_token_id, tokeniser.eom_token_id}
    return tokeniser_blob(
        tokeniser.tokens,
        [merge.partition(" ")[::2] for merge in tokeniser.merges],
        control={token for token, kind in enumerate(tokeniser.token_type) if kind not in (_NORMAL, _ADDED)},
        added={token for token, kind in enumerate(tokeniser.token_type) if kind == _ADDED},
        pre_tokeniser=shown(tokeniser.pre),
        bos=tokeniser.bos_token_id,
        eos={token for token in ends if token is not None},
        add_bos=tokeniser.pre == "llama-bpe" if tokeniser.add_bos_token is None else tokeniser.add_bos_token,
        chat_template=tokeniser.chat_template,
        extended=extended,
    )


# Parse the metadata and the table of tensors at the start of a GGUF file (versions 2 and 3).


KEYS_MAX: Final = 1 << 12
ELEMENTS_MAX: Final = 1 << 22
"""The number of elements in all arrays together."""

_STRING: Final = 8
_ARRAY: Final = 9
_NUMBERS: Final = dict(enumerate("BbHhIif?")) | dict(enumerate("Qqd", 10))
_ENCODINGS: Final = {
    **dict(enumerate(("F32", "F16", "Q4_0", "Q4_1"))),
    **dict(enumerate(("Q5_0", "Q5_1", "Q8_0", "Q8_1", "Q2_K", "Q3_K", "Q4_K", "Q5_K", "Q6_K", "Q8_K"), 6)),
    **dict(enumerate(("IQ2_XXS", "IQ2_XS", "IQ3_XXS", "IQ1_S", "IQ4_NL", "IQ3_S", "IQ2_S", "IQ4_XS"), 16)),
    **dict(enumerate(("I8", "I16", "I32", "I64", "F64", "IQ1_M", "BF16"), 24)),
}


def read_header(path: Path) -> tuple[dict[str, object], dict[str, StoredTensor]]:
    """Return a file's metadata and tensors, or raise `InvalidModelFile` or `UnsupportedModel`."""
    cursor = _GgufCursor(path)
    if cursor.take(4) != b"GGUF":
        raise InvalidModelFile(
            f"{path} is not a GGUF file; name a GGUF file, or a Hugging Face folder with safetensors"
        )
    if (version := cursor.integer(4)) not in (2, 3):
        found = "big-endian GGUF" if version in (2 << 24, 3 << 24) else f"GGUF version {version}"
        raise UnsupportedModel(f"{path} is {found}; choose a little-endian file of version 2 or 3")
    tensor_count = cursor.count(8, TENSORS_MAX, "tensors")
    key_count = cursor.count(8, KEYS_MAX, "metadata keys")
    metadata = {cursor.text(): cursor.value() for _ in range(key_count)}
    tensors = {cursor.text(): cursor.tensor() for _ in range(tensor_count)}
    if len(metadata) < key_count or len(tensors) < tensor_count:
        raise malformed(path, "a name occurs twice")
    alignment = metadata.get("general.alignment", 32)
    if not isinstance(alignment, int) or alignment < 1:
        raise malformed(path, f"its alignment is {shown(alignment)}")
    start = cursor.position + -cursor.position % alignment
    return metadata, {name: replace(tensor, offset=start + tensor.offset) for name, tensor in tensors.items()}


class _GgufCursor:
    """A position in an untrusted GGUF header, with methods that read and bound the next value."""

    def __init__(self, path: Path) -> None:
        self.position = 0
        self._path = path
        self._data = read_start(path)
        self._elements_left = ELEMENTS_MAX

    def take(self, size: int) -> bytes:
        start = self.position
        self.position = self.position + size
        if self.position > HEADER_BYTES_MAX:
            raise malformed(self._path, f"its header exceeds {HEADER_BYTES_MAX >> 20} MiB")
        if self.position > len(self._data):
            raise truncated(self._path)
        return self._data[start : self.position]

    def integer(self, size: int) -> int:
        return int.from_bytes(self.take(size), "little")

    def count(self, size: int, most: int, things: str) -> int:
        count = self.integer(size)
        if count > most:
            raise malformed(self._path, f"it declares too many {things} ({count:,})")
        return count

    def text(self) -> str:
        try:
            return self.take(self.integer(8)).decode()
        except UnicodeDecodeError as error:
            raise malformed(self._path, "a string is not UTF-8") from error

    def value(self) -> object:
        kind = self.integer(4)
        if kind != _ARRAY:
            return self._values(kind, 1)[0]
        kind = self.integer(4)
        count = self.count(8, self._elements_left, "array elements")
        self._elements_left -= count
        return self._values(kind, count)

    def tensor(self) -> StoredTensor:
        sizes = [self.integer(8) for _ in range(self.count(4, DIMENSIONS_MAX, "dimensions"))]
        kind = self.integer(4)
        offset = self.integer(8)
        return StoredTensor(self._path, offset, _ENCODINGS.get(kind, f"type {kind}"), tuple(reversed(sizes)))

    def _values(self, kind: int, count: int) -> list[object]:
        if kind == _STRING:
            return [self.text() for _ in range(count)]
        if kind not in _NUMBERS:
            reason = "it nests arrays" if kind == _ARRAY else f"a value has the unknown type {kind}"
            raise malformed(self._path, reason)
        layout = struct.Struct(f"<{count}{_NUMBERS[kind]}")
        return list(layout.unpack(self.take(layout.size)))
