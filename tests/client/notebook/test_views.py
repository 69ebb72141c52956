"""What a notebook shows of executors, futures and progress."""

import gc
from concurrent.futures import wait
from html.parser import HTMLParser

import pytest

from noria import Executor, LocalExecutor
from noria.client.dispatch.submissions import Submissions
from noria.client.files.executor_files import ExecutorFiles
from noria.client.notebook.futures import ShownFuture
from noria.client.notebook.views import CALLS_MAX, LOG_LINES, executor_html
from noria.market.requester.status import JobView
from tests.calls.kernel import running_kernel
from tests.client.runtime import python_runtime

HOSTILE = "<img src=x onerror=alert(1)>$a$&amp;"


class Page(HTMLParser):
    """The texts of a view. It fails on a foreign tag, and on text that a notebook would typeset."""

    def __init__(self, html):
        super().__init__()
        self.texts = []
        self._open = []
        self.feed(html)
        assert not self._open

    def handle_starttag(self, tag, attrs):
        assert tag in ("div", "strong", "code", "table", "tr", "th", "td", "pre", "progress")
        self._open.append(tag)

    def handle_endtag(self, tag):
        assert self._open.pop() == tag

    def handle_data(self, data):
        assert "$" not in data or self._open[-1] in ("code", "pre")
        self.texts.append(data)


def shown(value):
    return Page(value._repr_html_()).texts


def complain(text):
    for number in range(100):
        print(number, text)
    raise ValueError(text)


def spin():
    while True:
        pass


@pytest.fixture
def executor():
    python_runtime()
    executor = Executor.local(1, progress=False)
    assert type(executor) is LocalExecutor
    yield executor
    executor.shutdown(stop_running=True)


def test_a_failed_call_shows_its_arguments_error_and_last_lines_as_text(executor):
    future = executor.submit(complain, HOSTILE)
    wait([future])
    texts = shown(future)
    assert texts[:5] == [f"complain({HOSTILE!r})", "State", "failed", "Error", f"ValueError: {HOSTILE}"]
    assert texts[-1].splitlines() == [f"{number} {HOSTILE}" for number in range(100 - LOG_LINES, 100)]
    assert shown(executor)[-4:] == [f"complain({HOSTILE!r})", "failed", "free", f"99 {HOSTILE}"]


def test_an_unfinished_call_shows_without_a_wait(executor):
    first = executor.submit(spin)
    second = executor.submit(abs, first)
    assert shown(second) == ["abs(<CallFuture>)", "State", "waiting"]
    first.stop()
    wait([first, second])
    assert shown(first) == ["spin()", "State", "cancelled"]


@pytest.mark.long
def test_an_executor_lists_a_few_calls_and_keeps_none_alive(executor):
    futures = [executor.submit(abs, number) for number in range(20)]
    futures.append(executor.submit(complain, "last"))
    executor.shutdown()
    texts = shown(executor)
    assert {"shut down", "21 of 21 have ended", "complain('last')", "…"} <= set(texts)
    assert texts.count("finished") == CALLS_MAX - 1
    futures.clear()
    gc.collect()
    assert "finished" not in shown(executor)


def test_a_job_shows_its_money_and_its_problem():
    calls = Submissions(lambda **_: None, ExecutorFiles(None, None))
    job = JobView("closing", "", str(2 * 10**18), "0", 4, 2, job=17, spent=str(10**18), problem=HOSTILE)
    texts = Page(executor_html("Executor", calls, job)).texts
    assert texts[-6:] == ["Job", "17, closing", "Cost", "1 NOR of 2 NOR", "Problem", HOSTILE]


@pytest.mark.long
def test_a_kernel_without_widgets_shows_one_bar_that_it_updates(tmp_path):
    python_runtime()
    with running_kernel(tmp_path, cell_seconds=120) as kernel:
        kernel.run("import noria, sys, threading\nsys.modules['ipywidgets'] = None")
        kernel.run("def spin():\n while True: pass")
        cell = """
            is_shown = threading.Event()
            publisher = get_ipython().display_pub
            publish = publisher.publish
            publisher.publish = lambda *given, **named: (publish(*given, **named), is_shown.set())
            with noria.Executor.local(1) as executor:
                future = executor.submit(spin)
                is_shown.wait(100)
                executor.submit(abs, -1)
                future.stop()
            future
        """
        output = kernel.output(cell)
    first, *later = output.displays
    assert first[0] == "display_data"
    assert 'value="0" max="1"' in first[1]
    assert {kind for kind, _ in later} == {"update_display_data"}
    assert 'value="1" max="2"' in later[-1][1], "the cancelled call does not count"
    assert Page(output.html).texts == ["spin()", "State", "cancelled"]
    assert output.printed == ""


@pytest.mark.parametrize("is_confidential", [False, True])
def test_a_notebook_keeps_no_data_of_a_confidential_call(is_confidential):
    calls = Submissions(lambda **_: None, ExecutorFiles(is_confidential=is_confidential))
    future = calls.name(ShownFuture(), "diagnose('Ada')")
    future.log = "reading Ada"
    future.set_exception(KeyError("Ada"))
    html = future._repr_html_() + executor_html("Executor", calls)
    assert "KeyError" in html
    assert html.count("Ada") == (0 if is_confidential else 5)


def test_a_failed_block_says_what_it_waits_for(executor, monkeypatch):
    lines = []
    future = executor.submit(spin)

    def say(line):
        lines.append(line)
        future.stop()

    monkeypatch.setattr("noria.client.dispatch.interrupts.QUIET_SECONDS", 0)
    monkeypatch.setattr("noria.client.dispatch.interrupts.tell", say)
    with pytest.raises(KeyError), executor:
        raise KeyError
    assert "KeyError has ended the `with` block, which still waits for 1 call" in lines[0]
