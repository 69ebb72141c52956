"""llama.cpp as the baseline for inference.

Speed comes from the `xllamacpp` bindings, which are built with AVX2. Packaged programs may lack it, as
conda-forge's do. The bindings return no logits for a prompt, so perplexity comes from `llama-perplexity`.
"""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from benchmarks.peers import PeerMissing


class LlamaCpp:
    """A GGUF file in llama.cpp's server, with one thread."""

    def __init__(self, path: Path) -> None:
        try:
            import xllamacpp
        except ImportError:
            raise PeerMissing("xllamacpp is not installed; `make bench` installs it") from None
        settings = xllamacpp.CommonParams()
        settings.model.path = str(path)
        settings.hostnames, settings.offline, settings.ui = ["127.0.0.1"], True, False
        settings.n_ctx, settings.n_parallel, settings.cache_ram_mib, settings.verbosity = 512, 1, 0, 1
        settings.cpuparams.n_threads = settings.cpuparams_batch.n_threads = 1
        features = ", ".join(re.findall(r"(AVX\w*|NEON) = 1", xllamacpp.get_system_info()))
        self.build = f"xllamacpp {xllamacpp.__version__} ({features})"
        self._server = xllamacpp.Server(settings)

    def rates(self, prompt: list[int], new_tokens: int) -> tuple[float, float]:
        """Return prompt tokens and new tokens per second, by llama.cpp's own clock."""
        request = {"prompt": prompt, "max_tokens": new_tokens, "ignore_eos": True, "cache_prompt": False}
        timings = self._server.handle_completions(request)["timings"]
        assert (timings["prompt_n"], timings["predicted_n"]) == (len(prompt), new_tokens), timings
        return 1000 * len(prompt) / timings["prompt_ms"], 1000 * (new_tokens - 1) / timings["predicted_ms"]


def llama_perplexity(model: Path, text: Path, chunks: int, chunk_tokens: int) -> float:
    """Return the perplexity of the second halves of the text's first chunks."""
    command = ["llama-perplexity", "-m", model, "-f", text, "-t", 1, "--no-warmup", "--no-escape"]
    command += ["--chunks", chunks, "-c", chunk_tokens, "-b", chunk_tokens]
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=600, check=False)
    if not (found := re.search(r"PPL = ([\d.]+)", done.stdout + done.stderr)):
        raise PeerMissing(f"llama-perplexity failed: {done.stderr[-300:]!r}")
    return float(found[1])
