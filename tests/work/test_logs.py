"""A log that has lost its end says so."""

import pytest

from noria import LocalExecutor
from noria.native.jail.worker import clip
from noria.work.units.logs import CUT, marked
from tests.client.runtime import python_runtime


@pytest.mark.slow
def test_only_a_full_log_of_the_sandbox_gets_a_mark():
    python_runtime()
    with LocalExecutor(1, progress=False) as executor:
        short, long = (executor.submit(print, "x" * size) for size in (65_000, 70_000))
    assert short.log == "x" * 65_000 + "\n"
    assert long.log == "x" * 65_536 + CUT.decode()
    assert marked(native := clip(bytes(70_000))) == native
