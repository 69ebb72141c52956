"""A script's line gets the truth, or fails where it computes with something false."""

import json
from pathlib import Path

import pytest

from noria.batch.folder import UnitFolder
from noria.batch.map import ScriptMap, run_map
from noria.batch.units import UnitLimits
from noria.functions.capture.scripts import read_script
from noria.primitives.differences import Allowed
from noria.primitives.errors import OperationError

pytestmark = pytest.mark.slow

VARIABLE = "import os\ndef main(n): return n > 1 and int(os.environ.get('STUDY_SIZE', 100))"
FILE = "import os\ndef main(n): return n > 1 and os.path.exists('extra.csv')"
SEEDED = "import random\nrandom.seed(1)\ndef main(n): return random.random()"
GUARDED = "try:\n import {}\nexcept ImportError:\n {} = None\ndef main(n): return n > 1 and {}"
COMPILED = GUARDED.format("msgspec", "msgspec", "bool(msgspec and msgspec.json.encode(n))")
PURE = GUARDED.format(
    "iniconfig", "iniconfig", "iniconfig and iniconfig.IniConfig('', '[a]\\nb=7')['a']['b']"
)


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("lines").write_text("1\n2\n")


def run(text, *allow, files=(), output=None):
    """Return the result or the type of error of both lines."""
    script = Path("study.py")
    script.write_text(text)
    folder = UnitFolder(files, output, script=script, allowed=Allowed.of(allow))
    try:
        run_map(ScriptMap(script, "lines", Path("out")), folder, UnitLimits(10**11, 120), 1)
    except OperationError as error:
        if "lines failed" not in str(error):
            raise
    records = map(json.loads, Path("out").read_text().splitlines())
    return [record["result"] if "result" in record else record["error"]["type"] for record in records]


@pytest.mark.parametrize(
    ("text", "name", "accepted"),
    [
        (VARIABLE, "SandboxWarning", 100),
        (FILE, "FileNotSent", False),
        (COMPILED, "ImportNotSent", False),
        (SEEDED, "RepeatedRandomNumbers", 0.13436424411240122),
    ],
    ids=["variable", "file", "import", "seed"],
)
def test_only_the_line_that_differs_fails_and_is_reused_only_if_allowed(text, name, accepted, monkeypatch):
    monkeypatch.setenv("STUDY_SIZE", "300")
    Path("extra.csv").touch()
    first, second = run(text)
    assert second == name
    assert run(text) == [first, name]
    assert run(text, name) == [first, accepted]
    stored = Path("out").read_text()
    with pytest.raises(OperationError, match=f"that would now fail.*--allow {name}"):
        run(text)
    assert Path("out").read_text() == stored


def test_a_result_is_not_reused_once_this_machine_has_what_it_missed(monkeypatch):
    assert run(VARIABLE) == run(VARIABLE) == [False, 100]
    monkeypatch.setenv("STUDY_SIZE", "300")
    with pytest.raises(OperationError, match=r"would now fail.*STUDY_SIZE"):
        run(VARIABLE)


def test_a_default_number_of_threads_fails_only_a_script_that_uses_it(monkeypatch):
    monkeypatch.setenv("OMP_NUM_THREADS", "8")
    text = "import os\nos.environ.setdefault('OMP_NUM_THREADS', '1')\ndef main(n): return "
    assert run(text + "n") == [1, 2]
    Path("out").unlink()
    assert run(text + "os.environ['OMP_NUM_THREADS']") == ["SandboxWarning"] * 2


def test_a_stored_line_has_not_missed_its_own_file():
    text = "import os\ndef main(n): return os.path.exists(f'{n}.txt') or open(f'{n}.txt', 'w').write('a')"
    assert run(text, output=Path("results")) == run(text, output=Path("results")) == [1, 1]


def test_a_line_without_room_for_its_observers_fails_alone(monkeypatch):
    Path("study.py").write_text(VARIABLE)
    called = read_script(Path("study.py")).function("main")
    size = len(called.compiled(called.call(["a" * 300_000], {})))
    monkeypatch.setattr("noria.functions.capture.archive.MAX_ARCHIVE_BYTES", size + 1000)
    Path("lines").write_text(f'"{"a" * 300_000}"\n2\n')
    assert run(VARIABLE) == ["ArchiveTooLarge", 100]


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("import os\ndef main(n): return n > 1 and os.path.getmtime('lines')", "SandboxWarning"),
        ("import os, sys\ndef main(n): n > 1 and sys.exit(os.getenv('PATH') and 0)", "SandboxWarning"),
        ("def load():\n import msgspec\ndef main(n):\n try: n > 1 and load()\n except Exception: 0", None),
        ("from importlib.util import find_spec\ndef main(n): return n > 1 and find_spec('msgspec')", None),
        (COMPILED + "\nplain = main\ndef main(n):\n try: return plain(n)\n except Exception: 0", None),
        (
            "import random\nown = random.Random(1)\ndef main(n): return own.random() > 2",
            "RepeatedRandomNumbers",
        ),
        ("def main(n):\n import model\n return model.random.random() > 2", "RepeatedRandomNumbers"),
    ],
)
def test_other_spellings_fail_too(text, name):
    Path("model.py").write_text(SEEDED)
    first, second = run(text, files=["lines"])
    assert (bool(first), second) == (False, name or "ImportNotSent")


@pytest.mark.long
@pytest.mark.parametrize(
    "text",
    [
        "import random\nrandom.seed(1)\nDATA = random.random()\ndef main(n): return DATA + n",
        "from random import *\nseed(1)\ndef main(n):\n seed(n)\n return random()",
        "import random\nown = random.Random()\ndef main(n): return own.random()",
        "try:\n import nowhere\nexcept ImportError:\n pass\ndef main(n): return n / 2",
        "def idle():\n import psutil\n" + GUARDED.format("msgspec", "msgspec", "0.5 or 0.25"),
        "import os\nos.environ['PATH'] = '1'\ndef main(n): return n / int(os.environ['PATH'])",
    ],
)
def test_a_right_script_runs(text):
    assert [type(value) for value in set(run(text))] == [float, float]


@pytest.mark.parametrize(("name", "runtime"), [("tqdm", "python"), ("numpy", "python-science")])
def test_only_a_heavy_optional_library_needs_the_scientific_runtime(name, runtime):
    Path("study.py").write_text(GUARDED.format(name, name, name))
    assert read_script(Path("study.py")).with_optional_packages().runtime == runtime


def test_an_optional_pure_package_is_sent():
    assert run(PURE) == [False, "7"]


@pytest.mark.long
def test_an_optional_library_brings_its_runtime_and_its_seed_is_observed(science):
    text = "try:\n import numpy as np\n np.random.seed(1)\nexcept ImportError:\n np = None\n"
    text += "def main(n): return np and np.random.random()"
    assert run(text) == [0.417022004702574, "RepeatedRandomNumbers"]
    Path("out").unlink()
    assert run(text.replace("return", "np.random.seed(n); return")) == [
        0.417022004702574,
        0.43599490214200376,
    ]


@pytest.mark.long
@pytest.mark.parametrize("text", [PURE, GUARDED.format("numpy", "numpy", "numpy and '7'")])
def test_a_file_from_before_optional_packages_were_sent_resumes(science, text):
    run(text, "ImportNotSent")
    first = json.loads(Path("out").read_text().splitlines()[0])
    del first["observed"]
    Path("out").write_text(json.dumps(first | {"result": "earlier"}) + "\n")
    with pytest.warns(UserWarning, match="ran without the packages"):
        assert run(text) == ["earlier", "7"]
