"""A model's two programs: a guest, with the ids of its weights and its tokeniser."""

from pathlib import Path
from typing import Final

from noria.work.attachments import Attachment, attach
from noria.work.units.ids import BlobId

GUEST: Final = Path(__file__).resolve().with_name("guest") / "guest.wasm"
GUIDED_GUEST: Final = GUEST.with_name("guided.wasm")


def model_program(
    model: BlobId, model_bytes: int, tokeniser: BlobId, tokeniser_bytes: int, *, guided: bool = False
) -> bytes:
    """Return the module whose program id is the model's id, or else its guided program.

    The guided program also takes requests with `Guidance`, and gives the same output for all others.
    """
    blobs = Attachment("model", model, model_bytes), Attachment("tokeniser", tokeniser, tokeniser_bytes)
    return attach((GUIDED_GUEST if guided else GUEST).read_bytes(), blobs)
