"""Pre-tokenisers: they split text into words, and no token spans two words."""

import unicodedata
from typing import Final

_GPT_2: Final = r"'(?:[stmd]|re|ve|ll)| ?\p{L}+| ?\p{N}+| ?[^\s\p{L}\p{N}]+|\s+(?!\S)|\s+"
_LLAMA_3: Final = (
    r"'(?i:[stmd]|re|ve|ll)|[^\r\n\p{L}\p{N}]?\p{L}+|\p{N}{1,3}| ?[^\s\p{L}\p{N}]+[\r\n]*"
    r"|\s*[\r\n]+|\s+(?!\S)|\s+"
)
PATTERNS: Final = {
    "gpt-2": (_GPT_2,),
    "smollm": (r"\p{N}|\P{N}+", _GPT_2),
    "llama-bpe": (_LLAMA_3,),
    "qwen2": (_LLAMA_3.replace("{1,3}", ""),),
}
"""By GGUF's names. Each pattern splits the matches of the previous one."""


def split_words(text: str, pre_tokeniser: str) -> list[str]:
    """Return the words, which together are the whole text. ``qwen2`` normalises it to NFC first."""
    # The standard library's `re` lacks Unicode categories. Miners never need this import.
    import regex

    if pre_tokeniser == "qwen2":
        # Sorting a run of combining marks takes quadratic time. No language has a run of this length.
        text = "".join(unicodedata.normalize("NFC", part) for part in regex.split(r"(\p{M}{64})", text))
    words = [text]
    for pattern in PATTERNS[pre_tokeniser]:
        find = regex.compile(pattern).findall
        words = [word for part in words for word in find(part)]
    return words
