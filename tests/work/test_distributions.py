"""The walk over requirements, compared with pip's on wheels that are made here."""

import json
import os
import random
import subprocess
import sys
import zipfile

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.work import distributions
from noria.work.distributions import applies, normalised, parse, parse_all, required

MARKERS = [
    *("", "", "extra == 'a-b'", "'c' == extra", "extra == 'a-b' or extra == 'c'", "os_name == 'nt'"),
    *("extra == 'c' and python_version < '3'", "os_name == 'nt' or (extra == 'c' and os_name != 'java')"),
    "python_version >= '3.9' and 'linux' in sys_platform",
]


@pytest.mark.long
def test_the_walk_reaches_what_pip_installs(tmp_path):
    draw = random.Random(0)
    declared = {}
    for number in range(120):
        lines = declared[f"p-{number}"] = []
        for marker in draw.sample(MARKERS, 2):
            line = f"P.{draw.randrange(120)}{draw.choice(['', '[a-b]', ' [c, a-b]'])} (>=1)"
            lines.append(f"{line}; {marker}" if marker else line)
        fields = [f"Name: p-{number}", "Version: 1", "Provides-Extra: a-b", "Provides-Extra: c"]
        fields += [f"Requires-Dist: {line}" for line in lines]
        with zipfile.ZipFile(tmp_path / f"p_{number}-1-py3-none-any.whl", "w") as wheel:
            wheel.writestr(f"p_{number}-1.dist-info/METADATA", "\n".join(["Metadata-Version: 2.1", *fields]))
            wheel.writestr(f"p_{number}-1.dist-info/WHEEL", "Wheel-Version: 1.0\nTag: py3-none-any")
    roots = ["p-0[c]", "p-1", "p-2[a-b]"]
    options = ["--dry-run", "--quiet", "--report=-", "--no-index", f"--find-links={tmp_path}"]
    command = [sys.executable, "-m", "pip", "install", *options, *roots]
    report = json.loads(subprocess.check_output(command, env={"PIP_CONFIG_FILE": os.devnull}, timeout=120))
    reached = required(parse_all(roots), lambda one: parse_all(declared[normalised(one.name)]), [{}])
    assert reached == {one["metadata"]["name"] for one in report["install"]}
    assert 10 < len(reached) < 110


def test_the_sandbox_reads_only_markers_with_an_extra():
    assert applies(parse("a; os_name == 'nt'"), (), None)
    assert not applies(parse("a; os_name == 'nt'"), (), [{}])
    assert applies(parse("a; os_name == 'nt'"), (), [{}, {"os_name": "nt"}])
    assert not applies(parse("a; extra == 'b'"), (), None)
    assert applies(parse("a; extra == 'b'"), ["B"], None)


def test_a_version_that_is_invalid_today_allows_any():
    assert str(parse("pytz[a] (>dev) ; os_name == 'nt'")) == 'pytz[a]; os_name == "nt"'


WORDS = [*"a[];()'\" @\\\0", "==", "~=", "1.*", " in ", " or ", "extra", "extras", "os_name", "(" * 900]


@pytest.mark.long
@given(st.lists(st.sampled_from(WORDS)))
def test_any_line_is_a_requirement_or_none(words):
    if requirement := parse("a;" + "".join(words)) or parse("a" + "".join(words)):
        assert applies(requirement, ["b"], [{}]) in (True, False)
        assert requirement.name.startswith("a")


def test_a_line_is_parsed_again_after_another_thread_has_disturbed_ast(monkeypatch):
    real = distributions.Requirement
    errors = [SystemError("AST constructor recursion depth mismatch")]

    def disturbed(line):
        if errors:
            raise errors.pop()
        return real(line)

    monkeypatch.setattr(distributions, "Requirement", disturbed)
    assert str(parse.__wrapped__("one==1; os_name == 'nt'")) == 'one==1; os_name == "nt"'
