"""Trials cover every value, and find values of the wrong type and known seeds."""

import json
import textwrap
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.datasets.arguments import parse_choices
from noria.datasets.readable import indented
from noria.datasets.running import Outcome, read_folder
from noria.datasets.trials.doubts import (
    doubts_after_trying,
    doubts_before_asking,
    read_lists,
    seeding_warning,
)
from noria.datasets.trials.plan import plan_trials
from noria.datasets.trials.readings import find_doubts
from noria.datasets.trials.runs import TrialRunner
from tests.client.runtime import python_runtime

CELLS = ["06380", "65937", "65937", "250.10", "250.1", "250.1", "7"]
SCRIPTS = {
    "text": lambda x: {f"zip {x}": CELLS.count(x)},
    "number": lambda x: [x, [*map(float, CELLS)].count(x)],
    "above": lambda x: sum(float(cell) > x for cell in CELLS),
    "converts": lambda x: sum(float(cell) > float(x) for cell in CELLS),
    "prints": lambda x: CELLS.count(str(x)),
    "among": lambda x: sum(cell in x for cell in CELLS),
}


class NativeTrials:
    def __init__(self, main) -> None:
        self.main = main

    def run(self, arguments):
        try:
            return Outcome(json.dumps(self.main(**arguments)).encode(), "", 1)
        except (TypeError, ValueError):
            return Outcome(None, "", 1)

    def vary(self, arguments, name, value):
        return self.run(arguments | {name: value})


def script(body: str) -> bytes:
    return f"def main(**arguments):\n{textwrap.indent(body, '    ')}\n".encode()


@pytest.mark.parametrize(
    ("main", "typed", "expected"),
    [
        *(("text", each, "refused") for each in ("06380,65937", "65937", "250.10", "11111,65937", "1e3")),
        *(("text", "01111,11111", "refused"), ("text", "11111", "warned")),
        ("text", '"06380","65937","11111"', "quiet"),
        *(("number", each, "refused") for each in ('"65937"', "06380", "06380,65937")),
        ("number", "11111,65937", "quiet"),
        *(("above", each, "quiet") for each in ("18,40,65", "1,5", "0.5")),
        *(("above", each, "warned") for each in ("0.05,0.10", "1e3")),
        *(("above", each, "refused") for each in ("1,000", "0,05", "05,40")),
        *(("converts", "08,09,10", "quiet"), ("converts", "1,000", "refused")),
        *(("prints", "250.10", "refused"), ("prints", "06380,65937", "quiet")),
        *(("among", "[65937,7]", "refused"), ("among", '["65937","7"]', "quiet")),
    ],
)
def test_a_value_is_refused_unless_the_sample_shows_its_meaning(main, typed, expected):
    texts = [f"x={typed}"]
    doubts = find_doubts(NativeTrials(SCRIPTS[main]), read_lists(texts), plan_trials(parse_choices(texts)))
    assert (
        "refused" if any(each.is_grave for each in doubts) else "warned" if doubts else "quiet"
    ) == expected


@pytest.mark.long
def test_noise_does_not_hide_a_value_of_the_wrong_type_and_the_clock_is_real(tmp_path):
    python_runtime()
    (tmp_path / "p.txt").write_text("65937")
    body = "import random, time as t\nreturn [(open('p.txt').read() == arguments['zip']) + random.random(), "
    trials = TrialRunner(
        script(body + "t.time() // 100]"), read_folder(tmp_path), result_bytes=99, fuel=10**10
    )
    [doubt] = doubts_after_trying(trials, ["zip=65937"])
    assert doubt.endswith("""write 'zip="65937"'""")
    outcome = trials.run({"zip": 65937})
    assert (outcome.warnings, abs(json.loads(outcome.result)[1] * 100 - time.time()) < 600) == ((), True)


@pytest.mark.parametrize(
    ("typed", "count"), [("250.10", 1), ("1,5", 1), ("1,000", 1), ('"1,5"', 0), ("40", 0)]
)
def test_an_asker_is_told_how_a_value_is_read(typed, count):
    assert len(doubts_before_asking(script("return 1"), [f"x={typed}"])) == count


@pytest.mark.parametrize(("sizes", "count"), [((), 1), ((4, 8), 32), ((3, 11), 11), ((500,), 500)])
def test_every_value_is_tried(sizes, count):
    choices = {f"x{size}": [*range(size)] for size in sizes}
    questions = plan_trials(choices)
    assert len(questions) == count
    assert {name: sorted({each[name] for each in questions}) for name in choices} == choices


@pytest.mark.parametrize(
    ("body", "is_known"),
    [
        ("random.seed(int(time.time()))", True),
        ("np.random.default_rng(arguments['seed'])", True),
        ("laplace.rvs(random_state=1)", True),
        ("np.random.default_rng(); random.seed(None); random.Random(os.urandom(8))", False),
    ],
)
def test_noise_from_a_known_seed_is_called_void(body, is_known):
    assert ("protects nothing" in (seeding_warning(script(body)) or "")) == is_known


@pytest.mark.long
@given(
    st.recursive(
        st.text() | st.integers(),
        lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
        max_leaves=6,
    )
)
def test_an_indented_result_keeps_its_value_and_hides_nothing(value):
    text = "".join(indented(json.dumps([value, "ö\u05d0\u200b\u3164"]).encode()))
    assert json.loads(text)[0] == value
    assert text.isprintable()
    assert '"ö\\u05d0\\u200b\\u3164"' in text
