"""Check that a program and its blobs, which may come from a stranger, are a language model."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from noria._core import InvalidProgram
from noria.inference.engine.errors import InferenceProblem
from noria.inference.engine.language_model import LanguageModel
from noria.inference.engine.program import model_program
from noria.inference.models.errors import InvalidModelFile, UnsupportedModel
from noria.work.attachments import Attachment, attachments

if TYPE_CHECKING:
    from noria.inference.models.store import InstalledModel

_NO_MODEL: Final = "this program is not a language model; `noria model list` shows the ids of models"


def declared_blobs(module: bytes) -> tuple[Attachment, Attachment]:
    """Return the weights and tokeniser that a plain or guided program names, or raise `UnsupportedModel`."""
    try:
        blobs = {blob.name: blob for blob in attachments(module)}
        weights = blobs["model"]
        tokeniser = blobs["tokeniser"]
    except (InvalidProgram, KeyError) as error:
        raise UnsupportedModel(_NO_MODEL) from error
    named = weights.id, weights.size, tokeniser.id, tokeniser.size
    if module != model_program(*named) and module != model_program(*named, guided=True):
        raise UnsupportedModel(
            "this version of Noria does not know the model's program; import the model here"
        )
    return weights, tokeniser


def sibling_program(module: bytes, *, guided: bool) -> bytes:
    """Return a model's plain or guided program, given either one, or raise `UnsupportedModel`."""
    weights, tokeniser = declared_blobs(module)
    return model_program(weights.id, weights.size, tokeniser.id, tokeniser.size, guided=guided)


def check_contents(model: InstalledModel) -> None:
    """Raise `InvalidModelFile` unless the weights and the tokeniser are valid and fit each other."""
    try:
        LanguageModel.open(model)
    except (InferenceProblem, ValueError) as error:
        raise InvalidModelFile(f"cannot install {model.name}: {error}") from error
