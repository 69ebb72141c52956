"""A model as its maker published it, independent of the file format."""

from __future__ import annotations

import itertools
import math
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from noria import _core
from noria.inference.models.errors import InvalidModelFile, UnsupportedModel, listed, shown
from noria.inference.models.files import malformed, read_range, truncated

if TYPE_CHECKING:
    from noria.work.runtimes.progress import Progress

TENSORS_MAX: Final = 1 << 14
DIMENSIONS_MAX: Final = 8
BYTES_PER_32_WEIGHTS: Final = {"F32": 128, "F16": 64, "BF16": 64, "Q8_0": 34, "Q4_0": 18, "Q4_1": 20}

Count = Annotated[int, msgspec.Meta(ge=1, lt=1 << 32)]


class Settings(msgspec.Struct, frozen=True):
    """The shape and constants of a `llama` model, as `noria._core.ModelImport` reads them."""

    vocabulary: Annotated[int, msgspec.Meta(ge=1, le=1 << 20)]
    width: Count
    hidden: Count
    layers: Annotated[int, msgspec.Meta(ge=1, lt=1 << 16)]
    heads: Count
    key_heads: Count
    head_size: Count
    context: Annotated[int, msgspec.Meta(ge=2, lt=1 << 32)]
    epsilon: Annotated[float, msgspec.Meta(ge=0, lt=1)]
    rotary_base: Annotated[float, msgspec.Meta(ge=1, le=1e12)]
    tied: bool
    split_pairs: bool
    biases: bool = False
    head_norms: bool = False
    rotary_divisors: tuple[float, ...] = ()


@dataclass(frozen=True, slots=True)
class StoredTensor:
    """The place of a tensor in a file. A matrix has the shape (rows, columns)."""

    path: Path
    offset: int
    encoding: str
    shape: tuple[int, ...]

    @property
    def size_bytes(self) -> int:
        """The size in the file, if the encoding is supported."""
        return math.prod(self.shape) * BYTES_PER_32_WEIGHTS[self.encoding] // 32


class Source:
    """A complete and supported model, whose weights are read on demand.

    `tensors` has GGUF's names, and `tokeniser` is the tokeniser blob.

    Raises
    ------
    UnsupportedModel, InvalidModelFile
        If the engine cannot run the model, or the tensors do not match the settings.
    """

    def __init__(
        self, path: Path, settings: Settings, tensors: Mapping[str, StoredTensor], tokeniser: bytes
    ) -> None:
        try:
            self._import = _core.ModelImport(settings)
        except ValueError as error:
            raise UnsupportedModel(f"the engine cannot run {path}: {error}") from error
        _check_tensors(
            path, tensors, {name: (rows, columns) for name, rows, columns in self._import.tensors()}
        )
        self.path = path
        self.tokeniser = tokeniser
        self.blob_bytes = self._import.blob_bytes
        self.context_max = self._import.context_max
        largest = max(math.prod(tensor.shape) for tensor in tensors.values())
        # The blob is copied once. Before that, one tensor is in memory as stored and as floats.
        self.memory_bytes = self.blob_bytes + max(self.blob_bytes, 8 * largest)
        self._tensors = tensors

    def convert(self, progress: Progress | None = None) -> bytes:
        """Return the model blob, which is the same on every machine."""
        try:
            return self._import.convert(self._reader("converting the weights", progress))
        except ValueError as error:
            raise InvalidModelFile(f"cannot convert {self.path}: {error}") from error

    def float_losses(self, tokens: list[int], progress: Progress | None = None) -> list[float]:
        """Return the unconverted model's loss, in nats, for each token after the first."""
        return self._import.float_losses(self._reader("measuring the original model", progress), tokens)

    def _reader(self, stage: str, progress: Progress | None) -> Callable[[str], tuple[str, bytes]]:
        reads = itertools.count()

        def read(name: str) -> tuple[str, bytes]:
            if progress:
                progress(stage, next(reads) / len(self._tensors))
            tensor = self._tensors[name]
            data = read_range(tensor.path, tensor.offset, tensor.size_bytes)
            if len(data) < tensor.size_bytes:
                raise truncated(tensor.path)
            return tensor.encoding, data

        return read


def require_llama(path: Path, architecture: object) -> None:
    """Refuse any other architecture by its name."""
    if architecture != "llama":
        raise UnsupportedModel(
            f"{path} has the architecture '{shown(architecture)}'; choose a 'llama' model, such as SmolLM2"
        )


def refuse_operators(path: Path, operators: Iterable[str]) -> None:
    """Raise `UnsupportedModel` unless `operators` is empty."""
    if names := list(operators):
        raise UnsupportedModel(f"{path} needs unsupported operators: {listed(names)}; choose another model")


def _check_tensors(
    path: Path, tensors: Mapping[str, StoredTensor], shapes: Mapping[str, tuple[int, int]]
) -> None:
    # A model would still run without its biases or experts, but would write nonsense.
    refuse_operators(path, (re.sub(r"^blk\.\d+\.", "blk.N.", name) for name in tensors.keys() - shapes))
    if missing := shapes.keys() - tensors:
        raise malformed(path, f"it lacks the tensors {listed(missing)}")
    if encodings := {tensor.encoding for tensor in tensors.values()} - BYTES_PER_32_WEIGHTS.keys():
        raise UnsupportedModel(
            f"{path} stores weights as {listed(encodings)}; "
            f"choose a file that uses only {', '.join(BYTES_PER_32_WEIGHTS)}"
        )
    ends: dict[Path, int] = {}
    for name, tensor in sorted(tensors.items(), key=lambda item: item[1].offset):
        if shapes[name] not in (tensor.shape, (1, *tensor.shape)):
            raise malformed(tensor.path, f"{name} has the shape {tensor.shape} instead of {shapes[name]}")
        # Shared bytes would let a small file expand to a large model.
        if tensor.offset < ends.get(tensor.path, 0):
            raise malformed(tensor.path, f"{name} overlaps another tensor")
        ends[tensor.path] = tensor.offset + tensor.size_bytes
    for file, end in ends.items():
        if file.stat().st_size < end:
            raise truncated(file)
