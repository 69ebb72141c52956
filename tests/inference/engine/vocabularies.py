"""Tokenisers, and a model without weights, for the client's side of inference."""

from noria.inference.engine.language_model import LanguageModel
from noria.inference.engine.tokeniser import Tokeniser
from noria.inference.engine.vocabulary import tokeniser_blob
from tests.inference import tiny_model

TINY = tiny_model.tokeniser()


def blob_of(description=TINY, **changes) -> bytes:
    """Convert the content of a `tokenizer.json`."""
    vocabulary = description["model"]["vocab"] | {t["content"]: t["id"] for t in description["added_tokens"]}
    arguments = {
        "tokens": sorted(vocabulary, key=vocabulary.get),
        "merges": [merge.split(" ") for merge in description["model"]["merges"]],
        "control": [token["id"] for token in description["added_tokens"] if token["special"]],
        "added": [token["id"] for token in description["added_tokens"] if not token["special"]],
        "pre_tokeniser": "smollm",
        "bos": 1,
        "eos": [2],
        "add_bos": False,
        "chat_template": tiny_model.TEMPLATE,
    }
    return tokeniser_blob(**arguments | changes)


def weightless(**changes) -> LanguageModel:
    return LanguageModel(Tokeniser(blob_of(**changes)), 512, lambda length, n, last: 10**8 * n)
