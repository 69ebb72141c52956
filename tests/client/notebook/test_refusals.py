"""A notebook shows Noria's errors in a few lines."""

import pytest

from noria.primitives.errors import OperationError
from tests.calls.kernel import running_kernel


@pytest.mark.long
def test_a_refusal_shows_the_users_line_and_the_message(tmp_path, monkeypatch):
    monkeypatch.delenv("NORIA_DEBUG", raising=False)
    refusals = {
        "noria.Executor(4)": "InvalidOption",
        "noria.Pool(replica=3)": "UnexpectedKeyword",
        "executor.submit(take)": "CannotTravel",
    }
    with running_kernel(tmp_path, cell_seconds=120) as kernel:
        kernel.run("import noria, os\nrows = (n for n in [1])\ndef take():\n return next(rows)")
        kernel.run("executor = noria.Executor.local(1)")
        for number, (cell, error) in enumerate(refusals.items(), 3):
            place, message = kernel.output(cell).traceback.splitlines()
            assert place == f"Cell In[{number}], line 1: {cell}"
            assert message.startswith(f"{error}: ")
        kernel.run("os.environ['NORIA_DEBUG'] = '1'")
        assert "dispatcher.py" in kernel.output("executor.submit(take)").traceback


def test_notes_and_causes_stay_even_in_a_cycle(monkeypatch):
    monkeypatch.delenv("NORIA_DEBUG", raising=False)
    error = OperationError("not saved")
    error.add_note("Free some space.")
    error.__cause__ = OSError("full")
    error.__cause__.__context__ = error
    lines = ["OperationError: not saved", "Free some space.", "Caused by OSError: full"]
    assert error._render_traceback_() == lines
