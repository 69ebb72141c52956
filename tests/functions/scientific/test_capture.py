"""The capture chooses the runtime, separates large data and explains its refusals."""

import random
import subprocess
import sys
import threading
from contextlib import suppress

import numpy as np
import pandas as pd
import pytest
from scipy import sparse
from sklearn.preprocessing import StandardScaler

from noria.functions.capture.archive import MalformedArchive, parse
from noria.functions.capture.origins import CannotTravel
from noria.functions.capture.scripts import read_script
from noria.functions.capture.values import UnencodableValue
from noria.functions.captured import capture
from noria.functions.preludes.patch_code import packed_modules
from noria.work.errors import ArchiveTooLarge

LARGE = np.arange(20_001.0)
TOO_LARGE = np.broadcast_to(0.0, 9_000_000)


def test_a_call_says_which_runtime_it_needs():
    def imports():
        import statsmodels.api

        return statsmodels.api

    plain = capture(len)
    calls = [plain.call((value,)) for value in ([1], [np.int8(1)], [1])]
    assert [(call.runtime, call.archive[7]) for call in calls] == [
        ("python", 1),
        ("python-science", 2),
        ("python", 1),
    ]
    assert {capture(one).runtime for one in (imports, np.sin, lambda: np.pi, lambda: LARGE)} == {
        "python-science"
    }


@pytest.mark.parametrize(
    ("source", "runtime"),
    [
        ("import json", "python"),
        ("def f():\n from scipy.stats import norm", "python-science"),
        ("try: import numpy\nexcept ImportError: pass", "python"),
        ("if __name__ == '__main__': import pandas", "python"),
    ],
)
def test_a_script_says_which_runtime_it_needs(tmp_path, source, runtime):
    (tmp_path / "job.py").write_text(source)
    assert read_script(tmp_path / "job.py").runtime == runtime


@pytest.mark.parametrize(
    "data",
    [
        LARGE + 1,
        pd.DataFrame({"a": LARGE, "b": LARGE.astype(str)}),
        sparse.csr_array(LARGE[None]),
        [str(number) for number in LARGE],
        StandardScaler(copy=LARGE + 1),
    ],
    ids=lambda data: type(data).__name__,
)
def test_large_data_is_the_same_piece_in_every_call(data):
    captured = capture(lambda *_: LARGE)
    calls = captured.call((1, data)), captured.call(("x" * 99, data, data)), captured.group([(data,)] * 2)
    for call in calls:
        head, constant, argument, *rest = call.pieces
        assert call.shared == 2
        assert constant.startswith(LARGE.tobytes())
        assert call.pieces[:3] == calls[0].pieces[:3]
        assert len(head) % 64 == len(constant) % 64 == len(argument) % 64 == 0
        assert sum(map(len, (head, *rest))) < 12_000 + len(packed_modules())
        assert parse(call.archive).function == captured.part


def test_an_argument_is_copied_anew_for_each_call():
    captured, array = capture(len), LARGE.copy()
    before = captured.call((array,)).archive
    assert captured.call((array,)).archive == before
    array[777] = 0
    assert captured.call((array,)).archive != before


def test_a_package_that_no_runtime_has_is_named():
    def train():
        import torch

        return torch

    with pytest.raises(CannotTravel, match="python-science does not include torch; it includes NumPy"):
        capture(train)


@pytest.mark.long
@pytest.mark.parametrize(
    ("value", "text"),
    [
        (np.array([object()]), "object arrays cannot be sent; use a list or a numeric dtype"),
        (np.ones(1, np.longdouble), "not portable"),
        (StandardScaler(copy=threading.Lock()), "StandardScaler cannot be sent.*lock"),
    ],
)
def test_a_refused_argument_is_named(value, text):
    with pytest.raises(UnencodableValue, match=text) as caught:
        capture(len).call(({"x": value},))
    assert caught.value.path == "arguments[0]['x']"


def test_an_array_that_is_too_large_is_named():
    with pytest.raises(ArchiveTooLarge, match=r"global 'TOO_LARGE': 72000000 .*send slices, or use float32"):
        capture(lambda: TOO_LARGE)
    with pytest.raises(ArchiveTooLarge, match=r"arguments\['x'\]: 72000000"):
        capture(len).call((), {"x": TOO_LARGE})


@pytest.mark.long
def test_a_changed_archive_is_parsed_or_refused():
    chance, valid, parsed = random.Random(1), capture(len).group([(np.ones(70),), (1,)], 5).archive, 0
    # Nearly all bytes are one string of patch code, which the parser does not read. A sample of it suffices.
    code = parse(valid).steps[-1][-1]
    inside = range(valid.index(code) + 64, valid.index(code) + len(code) - 64)
    places = [at for at in range(len(valid)) if at not in inside or at % 64 == 0]
    for at in places:
        with pytest.raises(MalformedArchive):
            parse(valid[:at])
        with suppress(MalformedArchive):
            parsed += bool(parse(valid[:at] + chance.randbytes(1) + valid[at + 1 :]))
    assert 0 < parsed < len(places)


@pytest.mark.long
def test_plain_calls_import_no_scientific_package():
    code = "import sys; from noria.functions.captured import *\n"
    code += "capture(len, SCIENCE).call((range(1),)); print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert not {"numpy", "pandas", "scipy", "PIL"} & set(loaded)
