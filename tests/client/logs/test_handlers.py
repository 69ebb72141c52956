"""A warning names the script's log file that a call's messages do not reach."""

import logging
import logging.handlers
import queue
import sys

import pytest

from noria import LocalExecutor, NativeExecutor, SandboxWarning
from noria.client.logs.handlers import warn_of_handlers
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail

pytestmark = pytest.mark.filterwarnings("error::noria.SandboxWarning")

LOGGER = logging.getLogger("study.fits")
OTHER = logging.getLogger("elsewhere")


def fit(is_loud):
    if is_loud:
        LOGGER.info("fitted")
    return 1


def detailed():
    LOGGER.debug("a detail")


def unrelated():
    OTHER.error("not for the file")


def by_name():
    logging.getLogger("study.fits").info("fitted")


def given(logger):
    logger.warning("fitted")


@pytest.fixture
def study():
    logger = logging.getLogger("study")
    logger.setLevel(logging.INFO)
    yield logger
    logger.setLevel(logging.NOTSET)
    while logger.handlers:
        logger.handlers.pop().close()


@pytest.mark.long
@pytest.mark.parametrize("is_native", [False, True])
def test_only_a_call_that_logs_causes_the_warning(study, tmp_path, is_native):
    if is_native:
        require_jail()
    study.addHandler(logging.FileHandler(tmp_path / "run.log"))
    with NativeExecutor.local(1) if is_native else LocalExecutor(1, runtime=python_runtime()) as executor:
        assert executor.submit(fit, False).result() == 1
        with pytest.warns(SandboxWarning, match=r"what fit logs does not reach the file .*run\.log"):
            assert (future := executor.submit(fit, True)).result() == 1
    assert future.log == "fitted\n"


def test_the_level_and_the_logger_must_lead_to_the_file(study, tmp_path):
    with (tmp_path / "run.log").open("a") as file:
        study.addHandler(logging.StreamHandler(file))
        warn_of_handlers("task", [detailed, unrelated, None], b"printed\n")
        for function in by_name, given:
            with pytest.warns(SandboxWarning, match=r"run\.log"):
                warn_of_handlers("task", [function], b"fitted\n")


def test_a_queue_counts_and_the_terminal_does_not(study):
    study.addHandler(logging.StreamHandler(sys.__stderr__))
    warn_of_handlers("task", [fit], b"fitted\n")
    study.addHandler(logging.handlers.QueueHandler(queue.Queue()))
    with pytest.warns(SandboxWarning, match="the script's QueueHandler"):
        warn_of_handlers("task", [fit], b"fitted\n")


def test_a_file_in_shared_memory_counts_and_a_device_does_not(study):
    for device in "/dev/null", "/dev/stderr", "/dev/fd/1", "/dev/pts/0":
        study.addHandler(logging.FileHandler(device, delay=True))
    warn_of_handlers("task", [fit], b"fitted\n")
    study.addHandler(logging.FileHandler("/dev/shm/run.log", delay=True))
    with pytest.warns(SandboxWarning, match=r"/dev/shm/run\.log"):
        warn_of_handlers("task", [fit], b"fitted\n")


def test_a_file_of_loguru_counts(tmp_path):
    logger = pytest.importorskip("loguru").logger
    warn_of_handlers("task", [lambda: logger.info("fitted")], b"fitted\n")
    number = logger.add(tmp_path / "run.log", level="INFO")
    try:
        warn_of_handlers("task", [lambda: logger.debug("a detail")], b"a detail\n")
        with pytest.warns(SandboxWarning, match=r"run\.log"):
            warn_of_handlers("task", [lambda: logger.info("fitted")], b"fitted\n")
    finally:
        logger.remove(number)
