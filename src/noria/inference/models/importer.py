"""Convert a published model to Noria's integer format, install it, and measure what it has lost."""

from __future__ import annotations

import io
import math
import shutil
import statistics
import tempfile
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria import _core
from noria.inference.engine.errors import InvalidTokeniser
from noria.inference.engine.language_model import LanguageModel
from noria.inference.engine.program import model_program
from noria.inference.models.errors import UnsupportedModel
from noria.inference.models.gguf import read_gguf
from noria.inference.models.hugging_face import read_folder
from noria.inference.models.machine import require_disk, require_memory, writing
from noria.inference.models.names import name_of_file
from noria.inference.models.source import Source
from noria.inference.models.store import InstalledModel, ModelStore
from noria.work.runtimes.progress import Progress
from noria.work.units.ids import BLOB_TAG, BlobId, blob_id, id_of_file

SAMPLE: Final = Path(__file__).with_name("sample.txt")


@dataclass(frozen=True, slots=True)
class Perplexity:
    """The perplexity of a model before and after its conversion, over `tokens` predictions."""

    before: float
    after: float
    tokens: int


def read_source(path: Path) -> Source:
    """Open a GGUF file, a Hugging Face folder, or the folder of a safetensors file.

    Raises
    ------
    InvalidModelFile, UnsupportedModel
        If the model cannot be imported.
    """
    if path.suffix == ".safetensors" and path.is_file():
        path = path.parent
    try:
        return read_folder(path) if path.is_dir() else read_gguf(path)
    except InvalidTokeniser as error:
        raise UnsupportedModel(f"{path}: {error}") from error


def import_model(
    path: Path, store: ModelStore, *, name: str | None = None, progress: Progress | None = None
) -> InstalledModel:
    """Read, convert and install a model, or raise `ModelProblem`."""
    return install_source(read_source(path), store, name=name, progress=progress)


def install_source(
    source: Source, store: ModelStore, *, name: str | None = None, progress: Progress | None = None
) -> InstalledModel:
    """Convert and install a model, or raise `ModelProblem`. A new model's default name is its file's."""
    require_memory(source.memory_bytes)
    require_disk(store.folder, 2 * source.blob_bytes)
    with ExitStack() as stack:
        # The store needs the id first. A file without a name disappears even if the process is killed.
        with writing(store.folder, progress):
            weights = stack.enter_context(tempfile.TemporaryFile(dir=store.folder))
            with open(weights.fileno(), "wb", closefd=False) as output:
                source.write(output.write, progress)
            weights.seek(0)
            model = BlobId(id_of_file(BLOB_TAG, Path(f"/dev/fd/{weights.fileno()}")))

        def write(blob: BlobId, size: int, path: Path) -> None:
            weights.seek(0)
            with path.open("wb") as file:
                shutil.copyfileobj(weights if blob == model else io.BytesIO(source.tokeniser), file)

        module = model_program(model, source.blob_bytes, blob_id(source.tokeniser), len(source.tokeniser))
        default_name = name_of_file(source.path)
        return store.install(module, write, name=name, default_name=default_name, progress=progress)


def measure_perplexity(source: Source, model: InstalledModel, progress: Progress | None = None) -> Perplexity:
    """Run a short English sample through the original in floats, and through `model` in the engine."""
    tokens = LanguageModel.open(model).text_prompt(SAMPLE.read_text("utf-8"))[: source.context_max]
    before = source.float_losses(tokens, progress)
    if progress:
        progress("measuring the converted model", -1)
    after = _core.model_losses(model.model_path, tokens)
    return Perplexity(_perplexity(before), _perplexity(after), len(after))


def _perplexity(losses: list[float]) -> float:
    try:
        return math.exp(statistics.fmean(losses))
    except (OverflowError, ValueError):
        return math.inf
