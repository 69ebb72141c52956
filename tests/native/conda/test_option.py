"""The option ``conda`` of executors and commands, in this machine's jail."""

import subprocess
import threading
from pathlib import Path

import pytest

from noria import Executor, LocalExecutor, NativeExecutor, Pool, RunChanged
from noria.market.requester.status import progress_note
from noria.native.limits import NativeCallOptions
from tests.cli.command import assert_one_line_error, noria
from tests.native.conda.channel import SUBDIR
from tests.native.conda.projects import forge as forge
from tests.native.conda.projects import publish_later, write_environment
from tests.native.jails import require_jail
from tests.node.networks import wait_for

pytestmark = pytest.mark.long
SHOW = "hello || echo none; echo $WHO"


def shell(text):
    return subprocess.run(text, shell=True, capture_output=True, text=True).stdout.split()


@pytest.fixture
def hello(forge):
    require_jail()
    forge.add("hello")
    return write_environment("hello", more="variables: {WHO: file}")


@pytest.mark.parametrize("kind", [Executor, LocalExecutor])
def test_the_sandbox_refuses_the_option(kind):
    with pytest.raises(TypeError, match="'conda', which needs NativeExecutor"):
        kind(conda=["r-base"])


def test_views_change_and_remove_the_environment(forge, hello):
    forge.add("hello", "2", depends=["__cuda"])
    shown = threading.Event()
    with NativeExecutor.local(conda=hello) as executor:
        forge.on_request = lambda _: shown.wait(60)
        first = executor.submit(shell, SHOW)
        wait_for("the progress", lambda: "conda" in progress_note(executor.stats()), 60)
        shown.set()
        assert first.result() == ["hello", "1.0", "file"]
        Path(hello).unlink()
        for options, expected in (
            ({"env": {"WHO": "view"}}, b"hello 1.0\nview\n"),
            ({"conda": ""}, b"none\n\n"),
            ({"conda": ["hello"]}, b"hello 1.0\n\n"),
        ):
            assert executor.options(**options).submit_command(["sh", "-c", SHOW]).result() == expected
        # No view with GPUs can be made on a machine without any.
        assert "hello-2" in executor._conda.applied_to(NativeCallOptions(gpus=1)).conda[0]


def test_a_pool_joblib_and_a_comparison_get_the_environment(hello):
    joblib = pytest.importorskip("joblib")
    import noria.joblib  # noqa: F401

    with Pool(1, native=True, local=True, conda=hello) as pool:
        assert pool.map(shell, ["hello"]) == [["hello", "1.0"]]
    with joblib.parallel_config("noria", native=True, local=True, conda=hello):
        assert joblib.Parallel()([joblib.delayed(shell)("hello")]) == [["hello", "1.0"]]
    with (
        NativeExecutor.local(conda=hello) as executor,
        pytest.warns(RuntimeWarning, match="not those of conda"),
    ):
        [difference] = executor.estimate(shell, ["hello"], compare=True).comparison.differences
    assert (difference.native, difference.sandbox) == ("[]", "['hello', '1.0']")


@pytest.mark.parametrize("is_command", [False, True])
def test_a_resume_folder_keeps_its_lock_and_refuses_another(forge, hello, is_command):
    def run(text, conda):
        with NativeExecutor.local(conda=conda, resume="sweep") as executor:
            if is_command:
                return executor.submit_command(["sh", "-c", text]).result().decode().split()
            return executor.submit(shell, text).result()

    assert run("hello", ["hello"]) == ["hello", "1.0"]
    publish_later(forge, "hello", "2")
    assert run("hello; true", ["hello"]) == ["hello", "1.0"]
    for other in ["hello=2"], None:
        with pytest.raises(RunChanged, match="the conda environment"):
            run("hello", other)
    write_environment("hello=1", more="variables: {WHO: file}")
    with pytest.raises(RunChanged, match="the variables of the conda environment"):
        run("hello", hello)


def test_an_output_folder_belongs_to_one_lock(forge, hello):
    def run(*options):
        return noria(
            "job", "run", "--native", "--local", "--output-dir", "out", *options, "--", "sh", "-c", SHOW
        )

    assert run("--conda", hello).stdout == "hello 1.0\nfile\n"
    publish_later(forge, "hello", "2")
    assert "1 done before" in run("--conda", hello).stderr
    text = Path(hello).read_text()
    assert_one_line_error(run("--conda", write_environment("hello=2")), 2, "undo the change")
    Path(hello).write_text(text)
    assert "1 done before" in run("--conda", hello).stderr
    Path(f"{hello}.{SUBDIR}.lock").unlink()
    assert_one_line_error(run("--conda", hello), 2, "another lock")
    assert_one_line_error(run("--conda", ""), 2, "--conda names no file")
    assert_one_line_error(noria("job", "run", "--conda", hello, hello), 2, "--conda needs --native")
