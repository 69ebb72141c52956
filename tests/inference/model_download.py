"""Download a published model for the tests, whose outcome must not depend on the hub."""

import time
from pathlib import Path

import pytest

from noria.inference.models.download import SILENCE_VARIABLE, BuiltIn, download
from noria.inference.models.errors import DownloadFailed

PATIENCE_SECONDS = 120.0
"""The limit for the download, including the wait for another worker's, and for the hub's silence."""


def download_or_skip(model: BuiltIn) -> Path:
    """Return the model's folder. Skip the test if the hub fails, is slow or has changed a file."""
    deadline = time.monotonic() + PATIENCE_SECONDS

    def check_time(stage: str, fraction: float) -> None:
        if time.monotonic() > deadline:
            pytest.skip(f"Hugging Face has not delivered: {stage} took more than {PATIENCE_SECONDS:g} s")

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(SILENCE_VARIABLE, str(PATIENCE_SECONDS))
        try:
            return download(model, check_time)
        except DownloadFailed as problem:
            pytest.skip(f"Hugging Face has not delivered: {problem}")
