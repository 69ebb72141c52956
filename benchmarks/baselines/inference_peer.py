"""llama.cpp as the baseline for inference.

`llama-cpp-python` is published only as source, so pip compiles llama.cpp for this processor.
Packaged builds may lack its newest instructions.
"""

from __future__ import annotations

import re
import time
from pathlib import Path

import numpy as np

from benchmarks.baselines.peers import PeerMissing


class LlamaCpp:
    """A GGUF file in llama.cpp, with one thread."""

    def __init__(self, path: Path, **options: int) -> None:
        try:
            import llama_cpp
        except ImportError:
            raise PeerMissing("llama-cpp-python is not installed; `make bench` builds it") from None
        self._model = llama_cpp.Llama(
            str(path), n_ctx=512, n_threads=1, n_threads_batch=1, verbose=False, **options
        )
        features = re.findall(r"(\w+) = 1", llama_cpp.llama_print_system_info().decode())
        self.build = f"llama-cpp-python {llama_cpp.__version__} ({', '.join(features)})"
        self._model.eval([0])

    def rates(self, prompt: list[int], new_tokens: int) -> tuple[float, float]:
        """Return prompt tokens and new tokens per second. The times omit sampling."""
        self._model.reset()
        begin = time.perf_counter()
        self._model.eval(prompt)
        first = time.perf_counter()
        for token in prompt[1:new_tokens]:
            self._model.eval([token])
        return len(prompt) / (first - begin), (new_tokens - 1) / (time.perf_counter() - first)

    def losses(self, tokens: list[int]) -> list[float]:
        """Return the loss for each token after the first. This needs the option `logits_all`."""
        self._model.reset()
        self._model.eval(tokens)
        rows = zip(self._model.scores, tokens[1:], strict=False)
        return [float(np.logaddexp.reduce(logits, dtype=float) - logits[token]) for logits, token in rows]
