"""The tokeniser gives the tokens of Hugging Face's `tokenizers`, and rejects invalid blobs."""

import copy
import heapq
import json
import random
import unicodedata
from collections import Counter
from itertools import pairwise

import pytest
import tokenizers

from noria.inference.engine import tokeniser as module
from noria.inference.engine.errors import InvalidTokeniser
from noria.inference.engine.tokeniser import Tokeniser
from tests.cases import CASES
from tests.inference.engine.vocabularies import TINY, blob_of
from tests.inference.model_families import tokeniser as family_tokeniser

PIECES = [
    *(
        "the",
        " the",
        "a",
        "aaa",
        "in",
        "I",
        "'s",
        "'S",
        "'ll",
        "'LL",
        "'ſ",
        "'",
        "’",
        "1",
        "2026",
        "3.14",
        "²½٣Ⅷ",
    ),
    *(
        " ",
        " ",
        "  ",
        "\n",
        "\r\n",
        "\t",
        "\v",
        "\x1c",
        "\x85",
        "\xa0",
        "\u180e",
        "\u2028",
        "\u3000",
        "\ufeff",
    ),
    *("\0", "\4", "é", "e\u0301", "Straße", "日本語", "привет", "हिन्दी", "👩\u200d👧", "!?", "_", "<|", "|>"),
    *("<|im_end|>", "<|im_start|>", "<think>", "<think> é", "whole"),
]
TOKENS = list(TINY["model"]["vocab"])


def texts(count, seed=0):
    """Yield seeded texts. Their random characters are old enough to be in every library's Unicode tables."""
    chance = random.Random(seed)
    for _ in range(count):
        rare = [chr(chance.randrange(0x3000 << chance.randrange(5))) for _ in range(20)]
        rare = [c for c in rare if unicodedata.ucd_3_2_0.category(c) not in ("Cn", "Cs")]
        yield "".join(chance.choices(PIECES + rare, k=chance.randrange(30)))


def assert_equal_tokens(ours, description, count):
    theirs = tokenizers.Tokenizer.from_str(json.dumps(description)).compile()
    for text in texts(count * CASES):
        for control in (False, True):
            expected = theirs.encode(text, encode_special_tokens=not control).ids
            assert ours.encode(text, control=control) == list(expected), ascii(text)


@pytest.fixture(scope="module")
def greedy():
    """A tokeniser whose merges cross the borders of words, so that a wrong border changes the tokens."""
    description = copy.deepcopy(TINY)
    model, spelling = description["model"], dict(zip(Tokeniser(blob_of()).texts, TOKENS, strict=True))
    pairs = Counter(pair for text in texts(400, seed=1) for pair in pairwise(text.encode()))
    for pair, _ in pairs.most_common(1500):
        left, right = (spelling[bytes([byte])] for byte in pair)
        if left + right not in model["vocab"]:
            model["vocab"][left + right] = len(model["vocab"])
            model["merges"].append(f"{left} {right}")
    model["vocab"]["whole"] = len(model["vocab"])
    for name in ("<think>", "<think> é"):
        model["vocab"][name] = token = len(model["vocab"])
        description["added_tokens"].append(
            TINY["added_tokens"][0] | {"id": token, "content": name, "special": False}
        )
    return description


@pytest.mark.long
@pytest.mark.parametrize("name", ["gpt-2", "smollm", "llama-bpe", "qwen2"])
def test_each_pre_tokeniser_equals_the_reference(greedy, name):
    description = copy.deepcopy(greedy)
    steps = description["pre_tokenizer"]["pretokenizers"]
    if name == "gpt-2":
        del steps[0]
    elif name != "smollm":
        family = family_tokeniser(name.removesuffix("-bpe"))
        description |= {key: family[key] for key in ("pre_tokenizer", "normalizer")}
        description["model"]["ignore_merges"] = name == "llama-bpe"
    assert_equal_tokens(Tokeniser(blob_of(description, pre_tokeniser=name)), description, 300)


def test_smollm2_equals_the_reference(real_model, real_model_folder):
    description = json.loads((real_model_folder / "tokenizer.json").read_bytes())
    assert_equal_tokens(Tokeniser(real_model.tokeniser_path.read_bytes()), description, 1000)


def test_decoding_restores_the_text(greedy):
    tokeniser = Tokeniser(blob_of(greedy))
    for text in texts(100):
        assert tokeniser.decode(tokeniser.encode(text)) == text
        assert tokeniser.decode(tokeniser.encode(text, control=True), control=True) == text


@pytest.mark.long
def test_a_long_word_takes_a_linear_number_of_heap_operations(monkeypatch):
    popped = []
    monkeypatch.setattr(module, "heappop", lambda queue: popped.append(1) or heapq.heappop(queue))
    assert Tokeniser(blob_of()).encode("a" * 50_000) == [TOKENS.index("aa")] * 25_000
    assert 25_000 <= len(popped) <= 3 * 50_000


def test_a_long_run_of_combining_marks_is_normalised_in_parts():
    tokeniser = Tokeniser(blob_of(pre_tokeniser="qwen2"))
    assert tokeniser.decode(tokeniser.encode("\u0301\u0323" * 64)) == ("\u0323" * 32 + "\u0301" * 32) * 2


def test_merges_cannot_spell_a_control_token():
    with pytest.raises(InvalidTokeniser, match="ordinary token"):
        blob_of(control=[0, 1, 2, TOKENS.index("aa")])


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"pre_tokeniser": "tekken"}, "'tekken' is none of gpt-2"),
        ({"tokens": [*TOKENS, "▁the"]}, "byte-level"),
        ({"tokens": [*TOKENS, "a" * 1025]}, "longer than 1024"),
        ({"tokens": ["\ud800", *TOKENS[1:]]}, "invalid Unicode"),
        ({"merges": [("a", "missing")]}, "'missing' is no token"),
        ({"merges": [("z", "z")]}, "merge 0"),
        ({"control": [512]}, "outside 0 to 511"),
        ({"eos": [-1]}, "outside 0 to 511"),
        ({"eos": range(17)}, "settings are invalid"),
        ({"bos": 512, "add_bos": True}, "outside 0 to 511"),
    ],
)
def test_an_unusable_tokeniser_is_refused(changes, reason):
    with pytest.raises(InvalidTokeniser, match=reason):
        blob_of(**changes)


def test_a_damaged_blob_is_refused_or_works():
    blob, chance, refused = blob_of(), random.Random(0), 0
    for _ in range(400 * CASES):
        damaged = bytearray(blob)
        at = chance.choice([chance.randrange(-250, 24), chance.randrange(len(blob))])
        damaged[at] = chance.randrange(256)
        try:
            tokeniser = Tokeniser(bytes(damaged[: chance.choice([at, None, None])]))
        except InvalidTokeniser:
            refused += 1
        else:
            assert set(tokeniser.encode("".join(PIECES), control=True)) <= set(range(len(tokeniser.texts)))
    assert 0 < refused < 400 * CASES
