"""A notebook's user learns that an interrupted call runs on, and finds the notebook's jobs by its name."""

import pytest

from tests.calls.kernel import running_kernel
from tests.client.runtime import python_runtime

WAIT = """
import threading
threading.Timer(0.3, print, ["waiting"], {"flush": True}).start()
future.result()
"""


@pytest.mark.long
def test_an_interrupted_wait_leaves_the_call_running_and_says_so(tmp_path):
    python_runtime()
    with running_kernel(tmp_path, cell_seconds=120) as kernel:
        kernel.run("from noria.client.job.settings import program_name\nimport noria, os")
        kernel.run("os.environ.pop('JPY_SESSION_NAME', None)")
        assert kernel.run("program_name()") == "'notebook'"
        assert kernel.run("os.environ['JPY_SESSION_NAME'] = '/a/b.ipynb'\nprogram_name()") == "'b.ipynb'"
        kernel.run("def spin():\n while True: pass")
        kernel.run("executor = noria.LocalExecutor(1, progress=False)\nfuture = executor.submit(spin)")
        first = kernel.output(WAIT, interrupt_after="waiting")
        assert (first.error, "the call runs on" in first.printed) == ("KeyboardInterrupt", True)
        second = kernel.output("later = executor.submit(abs, -1)\nlater.result(0.01)")
        assert (second.error, "may wait behind it" in second.printed) == ("TimeoutError", True)
        assert kernel.run("future.stop()\nlater.result()") == "1"
        kernel.run("executor.shutdown()")
