"""Calls get the script's warning filters, and the script's handlers get the calls' log records."""

import logging
import time
import warnings

import pytest

from noria import FilterNotApplied, LocalExecutor, NativeExecutor, SandboxWarning
from noria.client import diagnostics
from noria.client.diagnostics import Diagnostics, script_filters
from noria.work.units.logs import clip

pytestmark = pytest.mark.slow

STUDY = """
import logging, time, warnings
class Doubt(UserWarning): pass
def fit(number):
    print("a print", end="")
    logging.getLogger("study.fits").info("fit %d: 100 %%\\nconverged", number)
    logging.getLogger("study.fits").debug("a detail")
    logging.getLogger("elsewhere").warning("not for the file")
def doubtful(kind=RuntimeWarning):
    warnings.warn("too few samples", kind)
    return 3
def lenient(): warnings.simplefilter("ignore")
def tagged():
    logging.getLogger("study").info("a\\nb", extra={"sample": "s]1\\x1b", "sizes": [1, 2.5], "odd": object()})
    logged = time.time()
    time.sleep(0.05)
    return logged
"""


@pytest.fixture
def log_file(tmp_path):
    logger = logging.getLogger("study")
    handler = logging.FileHandler(tmp_path / "run.log")
    handler.setFormatter(logging.Formatter("%(levelname)s %(name)s %(funcName)s:%(lineno)d %(message)s"))
    logger.addHandler(handler)
    logger.setLevel(logging.INFO)
    yield tmp_path / "run.log"
    logger.setLevel(logging.NOTSET)
    logger.removeHandler(handler)
    handler.close()


@pytest.fixture
def only_own_filters(monkeypatch):
    monkeypatch.setattr(diagnostics, "script_filters", script_filters)
    warnings.resetwarnings()


def test_records_reach_the_scripts_file(executor, load, log_file):
    list(executor.map(load(STUDY).fit, range(2), chunksize=2))
    assert log_file.read_text() == "".join(
        f"INFO study.fits fit:6 fit {n}: 100 %\nconverged\n" for n in (0, 1)
    )


def test_a_record_keeps_its_plain_fields_and_a_native_one_its_time(executor, load, log_file):
    form = logging.Formatter("%(created)f %(message)s %(sample)s %(sizes)s %(odd)s")
    logging.getLogger("study").handlers[0].setFormatter(form)
    began = time.time()
    logged = executor.submit(load(STUDY).tagged).result()
    created, _, rest = log_file.read_text().partition(" ")
    assert rest == "a\nb s]1\\x1b [1, 2.5] ?\n"
    assert began < float(created) < (logged + 0.001 if isinstance(executor, NativeExecutor) else time.time())


@pytest.mark.parametrize("fields", [b'{"msg": "other", "getMessage": 1, "args": [1]}', b"[]", b"[" * 9_000])
def test_a_miners_fields_replace_nothing(log_file, fields):
    Diagnostics.of_script().forward(b"[ERROR|study|a.py:1|f|9999999999.000] text\n\t= %b\n" % fields)
    assert log_file.read_text() == "ERROR study f:1 text\n"


def test_a_handler_that_raises_costs_no_result(executor, load, log_file, capsys):
    logging.getLogger("study").handlers[0].addFilter(lambda record: record.sample)
    assert executor.submit(load(STUDY).fit, 1).result() is None
    assert "no attribute 'sample'" in capsys.readouterr().err


def test_a_resumed_call_writes_no_record_again(load, log_file, tmp_path):
    study = load(STUDY)
    for _ in range(2):
        with LocalExecutor(1, resume=tmp_path / "saved") as executor:
            executor.submit(study.fit, 1).result()
    assert log_file.read_text().count("converged") == 1


def test_a_miners_record_is_only_text_and_a_cut_log_says_so(log_file):
    Diagnostics.of_script().forward(clip(b"[ERROR|study.new|a.py:1|f] %s \x1b[2J\n" + b"x\n" * 50_000))
    record, notice = log_file.read_text().splitlines()
    assert record == r"ERROR study.new f:1 %s \x1b[2J"
    assert "records may be missing" in notice
    assert "study.new" not in logging.root.manager.loggerDict


@pytest.mark.usefixtures("only_own_filters")
def test_a_call_gets_the_filters_that_the_script_has_then(executor, load):
    study = load(STUDY)
    warnings.simplefilter("error", study.Doubt)
    warnings.filterwarnings("error", "TOO few", RuntimeWarning)
    for kind in RuntimeWarning, study.Doubt:
        with pytest.raises(kind, match="too few samples"):
            executor.submit(study.doubtful, kind).result()
    assert executor.submit(study.doubtful, FutureWarning).result() == 3
    warnings.simplefilter("ignore")
    future = executor.submit(study.doubtful)
    assert (future.result(), future.log) == (3, "")
    warnings.resetwarnings()
    future = executor.submit(study.doubtful)
    assert (future.result(), "too few samples" in future.log) == (3, True)


@pytest.mark.long
@pytest.mark.usefixtures("only_own_filters")
def test_the_initializers_filter_comes_first(executor, load):
    study = load(STUDY)
    warnings.simplefilter("error", RuntimeWarning)
    make = NativeExecutor.local if isinstance(executor, NativeExecutor) else LocalExecutor
    with make(1, initializer=study.lenient) as lenient:
        assert [lenient.submit(study.doubtful).result() for _ in range(2)] == [3, 3]


@pytest.mark.usefixtures("only_own_filters")
def test_the_filters_of_libraries_and_for_noria_are_not_sent():
    warnings.filterwarnings("ignore", "numpy.dtype size changed")
    warnings.simplefilter("ignore", DeprecationWarning)
    warnings.simplefilter("error", SandboxWarning)
    assert Diagnostics.of_script() == ((), ())


@pytest.mark.usefixtures("only_own_filters")
def test_a_filter_for_numpys_floating_point_warnings_is_reported():
    warnings.simplefilter("error", RuntimeWarning)
    strict = Diagnostics.of_script()
    with pytest.warns(FilterNotApplied, match="no effect on floating-point arithmetic"):
        strict.warn_of_floats()


def test_the_end_of_a_second_is_not_shown_as_its_start(monkeypatch, caplog):
    monkeypatch.setattr(diagnostics, "_is_beyond_terminal", lambda handler: handler is caplog.handler)
    diagnostics._handle("study", logging.ERROR, ("run.py", 1, "fit"), 100.9997, "late", {})
    assert caplog.records[0].msecs == 999
