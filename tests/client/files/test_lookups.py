"""A call that misses a file which a plain process finds fails or gets a warning, and no other call does."""

import base64
import glob
import importlib
import os
import sys
import warnings
import zlib
from functools import partial
from itertools import cycle
from pathlib import Path
from textwrap import indent

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria import FileNotSent, FileNotWritten, LocalExecutor, NativeExecutor
from noria.client.files.diagnostics.missing import MissingFileSearch
from noria.client.files.report import FileReport
from noria.native.reports import CallReport
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail

HEAD = """\
import configparser, contextlib, functools, glob, os, shutil, tempfile
from dataclasses import dataclass
from pathlib import Path
"""
NAMES = [
    "name = 'parts/part-1.txt'",
    "name = f'parts/part-{number}.txt'",
    "name = 'parts/part-%d.txt' % number",
    "name = 'parts/part-{}.txt'.format(number)",
    "name = os.path.join('parts', 'part-' + str(number) + '.txt')",
    "name = (Path('parts') / f'part-{number:d}').with_suffix('.txt')",
    "import types\nsettings = types.SimpleNamespace(path='parts/part-1.txt')\nname = settings.path",
    "name = Path.cwd() / 'parts' / f'part-{number * 1}.txt'",
    "name, = [f'parts/part-{each}.txt' for each in range(number, 2)]",
]
LOOKS = [
    "return os.path.exists(name)",
    "return Path(name).is_file()",
    "return os.access(name, os.R_OK)",
    "return len(glob.glob(os.path.dirname(name) + '/part-*'))",
    "return len(list(Path(name).parent.glob('*.txt')))",
    "return len(list(Path().rglob(Path(name).name)))",
    "return os.path.isdir(folder := os.path.dirname(name)) and len(os.listdir(folder))",
    "return sum(len(files) for _, _, files in os.walk(Path(name).parent))",
    "try:\n return len(open(name).name.__str__()) > 0\nexcept FileNotFoundError:\n return False",
    "with contextlib.suppress(OSError):\n return Path(name).read_text()",
    "try:\n return os.path.getsize(name)\nexcept:\n return 0",
    "return len(configparser.ConfigParser().read(name))",
    "return len(list(filter(os.path.exists, [name])))",
    "return getattr(os.path, 'exists')(name)",
    "is_there = os.path.isfile\nreturn is_there(name)",
]
SHAPES = [
    "def work(number):\n{body}",
    "def helper(number):\n{body}\ndef work(n): return helper(n)",
    "class Step:\n def __call__(self, number):\n{deeper}\nwork = Step()",
    "class Step:\n def run(self, number):\n{deeper}\ndef work(n): return Step().run(n)",
    "def inner(_, number):\n{body}\nwork = functools.partial(inner, 0)",
]
CASES = list(zip(cycle(NAMES), LOOKS, cycle(SHAPES)))
HARMLESS = [
    "if not os.path.exists('plots'):\n os.makedirs('plots')\nPath(f'plots/{number}.png').write_text('x')",
    "Path('done.txt').write_text('x')\nreturn Path('done.txt').exists()",
    "Path(f'f{number}').mkdir()\nPath(f'f{number}/a').touch()\nreturn len(glob.glob(f'f{number}/*'))",
    "if not Path(f'out-{number}').exists():\n Path(f'out-{number}').write_text('x')",
    "with tempfile.TemporaryDirectory() as folder:\n Path(folder, 'a').touch()\n return os.listdir(folder)",
    "return Path('nowhere.txt').exists(), glob.glob('*.none')",
    "open(f'log-{number}.txt', 'a').close()",
    "try:\n return 1 / 0\nexcept Exception:\n import traceback\n return len(traceback.format_exc()) > 0",
]


@pytest.fixture
def define(tmp_path, monkeypatch):
    """Return a function that makes a module of a function's body, and returns its `work`."""
    (folder := tmp_path / "code").mkdir()
    monkeypatch.syspath_prepend(folder)
    made = []

    def define(body, shape=SHAPES[0]):
        made.append(name := f"looking_{len(made)}")
        # Equal code on the same line would count as one function, which warns only once.
        (folder / f"{name}.py").write_text(
            HEAD + "\n" * len(made) + shape.format(body=indent(body, " "), deeper=indent(body, "  "))
        )
        importlib.invalidate_caches()
        return importlib.import_module(name).work

    yield define
    for name in made:
        del sys.modules[name]


def told(action):
    with warnings.catch_warnings(record=True, action="always") as caught:
        try:
            action()
        except FileNotSent as error:
            return [str(error)]
    return [str(one.message) for one in caught if one.category in (FileNotSent, FileNotWritten)]


@pytest.fixture
def sandbox():
    python_runtime()
    with LocalExecutor(1, progress=False) as executor:
        yield executor


def warnings_of(executor, function, *arguments):
    return told(lambda: executor.submit(function, *arguments).result())


def write_part():
    Path("parts").mkdir(exist_ok=True)
    Path("parts/part-1.txt").write_text("[part]")


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning")
def test_a_call_in_the_sandbox_fails_exactly_if_the_file_makes_a_difference(define, sandbox):
    works = {case: define(f"{case[0]}\n{case[1]}", case[2]) for case in CASES}
    without = {case: work(1) for case, work in works.items()}
    for case, work in works.items():
        assert not warnings_of(sandbox, work, 1), case
    write_part()
    with LocalExecutor(1, files=["parts"]) as sending:
        for case, work in works.items():
            assert work(1) != without[case], case
            assert type(sandbox.submit(work, 1).exception()) is FileNotSent, case
            assert not warnings_of(sending, work, 1), case


@pytest.mark.long
@pytest.mark.parametrize("runtime", ["python", pytest.param("python-science", marks=pytest.mark.science)])
def test_a_late_call_of_a_chunk_reports_its_miss(define, runtime, request):
    if runtime != "python":
        request.getfixturevalue("science")
    write_part()
    # The larger chunk has more misses than a unit can note.
    count = 2100 if runtime == "python" else 20
    work = define("return int(os.path.exists(f'parts/part-{number}.txt'))")
    with LocalExecutor(1, runtime=runtime) as executor, pytest.raises(FileNotSent, match="part-1"):
        list(executor.map(work, range(count, 0, -1), chunksize=count))


@pytest.mark.long
def test_watching_files_costs_little_fuel(define, sandbox):
    def fuel(body, argument):
        future = sandbox.submit(define(body), argument)
        future.result()
        return future.fuel

    words = "ready = number['open']  # Read if it exists.\nreturn ready and number.open"
    assert fuel(words, {"open": 0}) < fuel("return number['a']", {"a": 0}) + 1_000_000
    probes = "return sum(os.path.exists(f'part-{each}') for each in range(number))"
    # A probe that nothing watches needs about 41,000.
    assert fuel(probes, 100) - fuel(probes, 0) < 100 * 82_000
    # Release 0.7.0 needed about this much, and its programs may have such limits.
    assert fuel("return os.path.exists('nothing')", 0) < 16_000_000
    opens = "for each in range(number):\n    try: open(f'part-{each}')\n    except OSError: pass"
    # Noting each in full would need about 500,000.
    assert fuel(opens, 100) - fuel(opens, 0) < 100 * 320_000


@pytest.mark.long
def test_a_native_call_reports_what_it_has_missed(define):
    require_jail()
    # No reading of the code could find this name.
    hidden = "name = bytes.fromhex('70617274732f706172742d312e747874').decode()"
    forked = "if not os.fork():\n os.path.exists(name)\n os._exit(0)\nos.wait()"
    works = [define(f"{hidden}\n{look}") for look in (*LOOKS, forked)]
    with NativeExecutor.local(1, memory="512 MiB") as executor:
        assert not told(lambda: [executor.submit(work, 1).result() for work in works])
        write_part()
        for work in works:
            assert type((future := executor.submit(work, 1)).exception()) is FileNotSent, work
        assert future.log == ""
    with NativeExecutor.local(1, memory="512 MiB", files=["parts"]) as executor:
        assert not told(lambda: [executor.submit(work, 1).result() for work in works])


@pytest.mark.long
def test_the_watched_functions_of_a_jail_behave_as_before():
    def work():
        import os
        import pickle
        import traceback

        holder = type("Holder", (), {"stat": os.stat})()
        try:
            holder.stat("nowhere")
        except FileNotFoundError as error:
            frames = [one.name for one in traceback.extract_tb(error.__traceback__)]
        copies = pickle.loads(pickle.dumps([open, os.stat]))
        return frames, copies == [open, os.stat], os.scandir in os.supports_fd

    require_jail()
    with NativeExecutor.local(1, memory="512 MiB") as executor:
        assert executor.submit(work).result() == work() == (["work"], True, True)


@pytest.fixture(params=["sandbox", "native"])
def make(request):
    if request.param == "native":
        require_jail()
        return lambda **options: NativeExecutor.local(1, memory="512 MiB", **options)
    python_runtime()
    return lambda **options: LocalExecutor(1, progress=False, **options)


@pytest.mark.long
def test_calls_that_look_for_each_others_files_warn_and_others_do_not(make, define):
    write = define("Path(f'part-{number}.txt').write_text('1')")
    merge = define("return len(list(Path().glob('part-*.txt')))")
    append = define("with open('log.txt', 'a') as file:\n file.write('done')")
    with make(output="results") as executor:
        for body in HARMLESS:
            work = define(body)
            assert not told(lambda: [executor.submit(work, n).result() for n in (1, 2)]), body  # noqa: B023
        (text,) = told(lambda: executor.submit(merge, [executor.submit(write, n) for n in (1, 2)]).result())
        assert "'part-1.txt', which another call wrote" in text
        (text,) = told(lambda: list(executor.map(append, range(3))))
        assert "appends to 'log.txt'" in text
    with make() as later:
        assert told(lambda: later.submit(merge, 0).result())
        by_path = define("return len(list(number.glob('part-*.txt')))")
        assert not told(lambda: later.submit(by_path, Path("results")).result())


@pytest.mark.long
def test_a_future_may_bring_the_name(define, sandbox):
    name = sandbox.submit(str.lower, "DATA/A.TXT")
    assert warnings_of(sandbox, define("return os.path.exists(number)"), name)


@pytest.mark.long
def test_a_lookup_is_found_however_the_code_names_it(define, sandbox):
    for shape in (
        "import os.path as where\ndef work(_): return where.exists('data/a.txt')",
        "from os import listdir as ls\ndef work(_):\n with contextlib.suppress(OSError): ls('data')",
        "class Store:\n def __init__(self): self.has()\n"
        " def has(self): Path('data').exists()\ndef work(_): Store()",
    ):
        assert "'data" in warnings_of(sandbox, define("", shape), 1)[0]
    assert warnings_of(sandbox, os.path.isfile, "data/a.txt")
    assert warnings_of(sandbox, partial(glob.glob, recursive=True), "**/a.*")


@pytest.mark.long
def test_a_name_that_is_only_written_gets_no_warning(define, make):
    Path("state.pt").touch()
    with make(files=[]) as executor:
        for body, warns in (
            ("open('new', 'w').close()\nos.replace('new', number)", False),
            ("Path('new').write_text('x')\nPath('new').rename(number)\nreturn Path(number).exists()", False),
            ("os.close(os.open(number, os.O_WRONLY | os.O_CREAT))", False),
            ("if not Path(number).exists():\n Path(number).touch()", True),
            ("open(number, 'a').close()", True),
            ("import sqlite3\nsqlite3.connect(number).close()", True),
        ):
            texts = warnings_of(executor, define(body), "state.pt")
            assert any("looks for" in text for text in texts) == warns, body


@pytest.mark.long
def test_a_file_beside_a_module_is_missed(define, sandbox, tmp_path):
    work = define("return (Path(__file__).parent / 'table.csv').exists()")
    (tmp_path / "code" / "table.csv").touch()
    assert "table.csv" in warnings_of(sandbox, work, 1)[0]


@pytest.mark.long
def test_a_result_in_the_sandboxs_scratch_space_warns(define, sandbox):
    for body, warns in (
        ("open(f'/tmp/{number}.csv', 'w')", True),
        ("Path('/tmp/a').write_text('')\nreturn Path('/tmp/a').read_text()", False),
        ("open('/tmp/a', 'w')\nos.remove('/tmp/a')", False),
        ("open(os.path.join(tempfile.mkdtemp(), 'a'), 'w')", False),
    ):
        assert len(warnings_of(sandbox, define(body), 1)) == warns, body


@pytest.mark.parametrize(
    ("text", "patterns"),
    [
        ("echo a >> log.txt", ["log.txt"]),
        ("[ -f a.ini ] && cat part-*.txt | wc", ["a.ini", "part-*.txt"]),
        ('echo $((2 * 3)) >> "log-$1.txt"', []),
    ],
)
def test_the_text_of_a_shell_names_what_it_looks_for(text, patterns):
    assert CallReport().files(["sh", "-c", text]).sought == patterns


@pytest.mark.long
def test_a_miners_report_is_bounded():
    @given(st.lists(st.text('*/.[]!a~\\"\0\udc80', max_size=40), max_size=4), st.binary(max_size=20))
    def check(patterns, junk):
        log = b"\nnoria: looked for %s\n" % repr(patterns).replace("'", '"').encode(errors="replace") + junk
        assert len(CallReport.parse(log * 100).files().sought) <= 128
        assert CallReport.parse(b"\nnoria: looked for eJ%s\n" % base64.b64encode(junk)).files().is_cut
        search = MissingFileSearch(None, may_list=False)
        assert search.among(patterns, {"a/a": None}, ()) in ("", "a/a")
        assert isinstance(search.here(patterns), str)

    check()
    bomb = base64.b64encode(zlib.compress(b"fa\0" * 10_000_000))
    assert CallReport.parse(b"\nnoria: looked for %s\n" % bomb).files() == FileReport(
        sought=[], removed=[], is_observed=True, is_cut=True
    )
    for note in "s{}" + "*[a-b]" * 100, "m{}" + "/a" * 100, "w{}":
        report = FileReport.parse(
            "\0".join(map(note.format, range(10_000 + 10_000 * (note == "w{}")))).encode()
        )
        assert report.is_cut
        assert (len(report.sought) < 30, report.made, len(report.failed) <= 16_384) == (True, [], True)


@pytest.mark.long
def test_a_miss_that_ends_in_another_error_is_explained(make, define):
    with make() as executor, warnings.catch_warnings(record=True, action="always") as caught:
        error = executor.submit(define("return 1 / len(glob.glob('data/*'))"), 1).exception()
    assert (type(error), [one.category for one in caught]) == (ZeroDivisionError, [FileNotSent])
