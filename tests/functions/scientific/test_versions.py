"""Each way into the sandbox names the libraries whose versions differ."""

import importlib
import re
import sys
import warnings
from datetime import datetime
from importlib import metadata
from types import SimpleNamespace

import joblib
import numpy as np
import pandas as pd
import pytest
from dateutil import tz
from numpy.linalg import eig
from packaging.specifiers import SpecifierSet
from scipy import stats

from noria import LibraryVersionDiffers, LocalExecutor
from noria.batch.folder import UnitFolder
from noria.batch.map import ScriptMap, run_map
from noria.batch.script import decode_outcome
from noria.batch.units import UnitLimits
from noria.client.calls import PreparedFunction
from noria.client.maps.chunks import CALL_SOME
from noria.client.runtime_choice import RuntimeChoice
from noria.datasets import running
from noria.datasets.trials.doubts import doubts_before_asking
from noria.functions.capture import versions
from noria.functions.capture.origins import science_packages
from noria.functions.capture.recipes import guest_function
from noria.functions.capture.scripts import read_script
from noria.functions.capture.versions import VersionReport, compare_versions
from noria.functions.captured import capture
from noria.functions.results.decode import decode_result
from noria.oracle.computations.authoring import function_source
from noria.primitives.differences import Allowed
from noria.primitives.errors import OperationError
from noria.work.carried import checks_guest, library_guest
from noria.work.frequency_names import with_present_name
from noria.work.guest.container import Raised, pack_raised
from noria.work.guest.encoder import encode
from noria.work.units.receipts import Status

BOTH = "you have pandas 2.1.4, but the sandbox has pandas 3.0.6"
SCRIPT = "def main(data):\n    import pandas\n"


@pytest.fixture
def old_pandas(monkeypatch):
    monkeypatch.setattr(pd, "__version__", "2.1.4")


def imports_inside():
    import pandas

    return pandas.NA


def imports_by_name(_):
    return importlib.import_module("pandas").NA


def raising(kind, text):
    fields = {"kind": f"builtins:{kind}", "message": text, "traceback": "", "notes": ()}
    return pack_raised(Raised(arguments=encode((text,)), attributes=b"", **fields))


@pytest.mark.parametrize(
    ("module", "version", "is_quiet"),
    [
        ("numpy", "2.6.1", True),
        ("numpy", "2.7.0rc1", False),
        ("numpy", "2.0.2", False),
        ("sklearn", "1.9.0", True),
        ("sklearn", "1.10.0", False),
        ("statsmodels", "0.14.5", False),
        ("networkx", "3.2", False),
        ("sympy", "unknown", False),
        ("joblib", "1.5.0", True),
    ],
)
def test_only_versions_that_are_known_to_be_alike_stay_quiet(monkeypatch, module, version, is_quiet):
    monkeypatch.setitem(sys.modules, module, SimpleNamespace(__version__=version))
    assert versions.version_pair(module).is_alike == is_quiet


def test_a_near_release_is_named_at_the_end_and_warns_only_where_nothing_observes(monkeypatch):
    monkeypatch.setattr(pd, "__version__", "3.1.2")
    choice = RuntimeChoice(None, ())
    PreparedFunction(lambda: pd.Series([1]).skew(), choice).call(())
    assert "pandas 3.1.2" in choice.versions.lines()[0]
    assert doubts_before_asking(f"{SCRIPT}    weight = 1".encode(), []) == []
    assert "pip install pandas==3.0.6" in doubts_before_asking(f"{SCRIPT}    data.skew()".encode(), [])[0]


RIGHT = """
    eig([[2.0, 1], [1, 2]]).eigenvectors.round(9); np.linalg.eigvals([[2.0, 1], [1, 2]]); np.roots([1, -3, 2])
    np.linalg.eigvals([[0.0, 1], [-1, 0]]); np.linalg.eigvals(np.eye(2, dtype=complex))
    rng.binomial(1000, 0.5, 50_000); rng.binomial([0, 9, 1000, 1000], [0.5, 0.5, 0.9, 0], (20_000, 4))
    rng.binomial(1000, 1); rng.binomial(9, 0.5); rng.binomial([1000, 0], 0.2); rng.binomial(10**12, 0.3, 9)
    stats.binom.rvs(1000, 0.5, size=9, random_state=rng); rng.multinomial(1000, [0.2, 0.3, 0.5], 20_000)
    rng.binomial(x.astype(int), x / 9); rng.binomial(99 * x.astype(int), 0.5); rng.multinomial(99, [0, 1, 0])
    rng.multinomial(1000, [0, 0.2, 0, 0.8, 0, 0], (2, 999)); rng.multinomial(x.astype(int), [0.5, 0.5])
    stats.rankdata([3, 1, 1], "min"); stats.rankdata(np.float32([3, 1, 1])); stats.spearmanr(x, x).statistic
    stats.multinomial.pmf([1, 2], 3, [0.5, 0.5]).round(9); stats.contingency.crosstab([1, 2], [1, 1]).count
    x.skew(); x.to_frame().kurtosis().round(9); x.groupby([0] * 5).agg("skew"); x.rolling(4).skew().round(9)
    x[:0].astype("Float64").skew(); pd.DataFrame({"k": 0, "v": x}).groupby("k", as_index=False).skew()
    x.astype("Int64").groupby([0, 0, 0, 1, 1]).skew().isna()
    pd.DataFrame({"k": "a", "v": x}).skew(numeric_only=True)
    x.to_frame().skew(axis=None); x.groupby([0] * 5).rolling(3).skew().round(9)
    x.groupby([0] * 5).transform("skew")
    x.groupby([0] * 5).idxmax(); x.sum(skipna=False); pd.infer_freq(pd.date_range("2020", periods=4))
    pd.date_range("2020", periods=3, freq="QS").to_period().astype(str); offset(2020)
    np.array(["today", "2020-01-01"], "M8[D]"); np.busday_count("2020-01-01", "today"); np.array(["today"])
"""
DIFFERENT = """
    (x * 0).skew(); (x * 0).to_frame().kurt(); (x * 0).groupby([0] * 5).skew(); (x * 0).rolling(4).kurt()
    x.groupby([0] * 5).idxmax(skipna=False); pd.infer_freq(pd.date_range("2020", periods=4, freq="QS"))
    pd.date_range("2020", periods=3, freq="YS-JUL").to_period(); stats.multinomial.pmf([1, 2], 3, [0.3, 0.3])
    stats.contingency.crosstab([1], [1], sparse=True).count.nnz; rng.multinomial([99, 9], [0.5, 0.5])
    offset(2050)
"""


def evaluated(text):
    names = {"np": np, "pd": pd, "stats": stats, "eig": eig, "x": pd.Series([1.0, 2, 3, 4, 5])}
    names["offset"] = lambda year: str(datetime(year, 7, 1, tzinfo=tz.gettz("Europe/Paris")))
    names["rng"] = np.random.default_rng(1)
    with warnings.catch_warnings(action="ignore"):
        found = np.asarray(eval(text, names))
    return found.dtype.str, found.tobytes() if found.dtype != object else str(found), names["rng"].random()


def expressions(text):
    return re.split(r"; |\n +", text.strip())


@pytest.mark.science
def test_a_known_change_is_corrected_or_fails_only_the_calls_that_it_affects(science):
    pairs = compare_versions(["pandas", "scipy"])
    if len(versions.changes_in(pairs, (RIGHT + DIFFERENT + "gettz").encode())) < len(
        library_guest.CORRECTIONS
    ):
        pytest.skip("this machine has other releases than those whose changes are known")
    with LocalExecutor(1, runtime=science) as executor:
        found = executor.submit(lambda texts: list(map(evaluated, texts)), expressions(RIGHT)).result()
        assert [
            text for text, one in zip(expressions(RIGHT), found, strict=True) if one != evaluated(text)
        ] == []
        errors = {text: executor.submit(evaluated, text).exception() for text in expressions(DIFFERENT)}
    assert {text: one for text, one in errors.items() if type(one) is not LibraryVersionDiffers} == {}
    with LocalExecutor(1, runtime=science, allow=[LibraryVersionDiffers]) as executor:
        assert executor.submit(lambda: pd.Series([1, 1, 1]).skew()).result() == 0


@pytest.mark.science
def test_a_script_gets_the_corrections_too(science, tmp_path, monkeypatch):
    monkeypatch.setattr(np, "__version__", "2.4.0")
    monkeypatch.setattr(pd, "__version__", "3.1.0")
    script = tmp_path / "job.py"
    script.write_text(
        "import numpy, pandas\ndef main(last):\n"
        "    skew = pandas.Series([1, last, 2 * last - 1]).skew()\n"
        "    return str(numpy.linalg.eigvals([[1.0]]).dtype), float(skew)"
    )
    (lines := tmp_path / "lines").write_text("2\n1\n")
    records = []
    request = ScriptMap(script, lines, records.append)
    with pytest.raises(OperationError, match="1 of 2 lines failed"):
        run_map(request, UnitFolder(script=script), UnitLimits(10**10, 60), 1)
    assert records[0]["result"] == ["float64", 0]
    assert "--allow LibraryVersionDiffers" in str(records[1]["error"])


def test_a_pickled_file_may_hold_a_table(old_pandas):
    with pytest.warns(LibraryVersionDiffers, match=BOTH):
        PreparedFunction(lambda path: joblib.load(path), RuntimeChoice("python-science", ())).call(("a",))


def test_a_dependency_counts_and_an_unused_library_does_not(monkeypatch, old_pandas):
    monkeypatch.setattr(np, "__version__", "1.26.4")
    (text,) = versions.version_warnings(versions.compare_versions(["scipy"]))
    assert text.startswith("you have numpy 1.26.4, but")
    assert 'pip install "numpy>=2.4,<2.7"' in text


@pytest.mark.parametrize(
    ("function", "arguments"),
    [
        (lambda: pd.NA, ()),
        (lambda: imports_inside(), ()),
        (imports_by_name, (np.ones(1),)),
        (repr, (imports_inside,)),
        (repr, ([pd.DataFrame({"a": [1]})],)),
        (repr, (pd.Timestamp(0),)),
    ],
)
@pytest.mark.parametrize("is_group", [False, True])
def test_a_call_warns_once_before_it_has_a_unit(old_pandas, function, arguments, is_group):
    choice = RuntimeChoice(None, ())

    def encode_call():
        prepared = PreparedFunction(function, choice)
        return prepared.group([arguments] * 2) if is_group else prepared.call(arguments)

    with warnings.catch_warnings(action="error"), pytest.raises(LibraryVersionDiffers):
        encode_call()
    with pytest.warns(LibraryVersionDiffers, match=BOTH) as caught:
        encode_call()
    assert choice.versions.lines() == [str(each.message) for each in caught]
    with pytest.raises(KeyError, match=BOTH):
        decode_result(raising("KeyError", "M"), unsent=encode_call().unsent)


def test_an_alike_version_is_named_only_for_a_missing_name(monkeypatch):
    monkeypatch.setattr(np, "__version__", "2.6.0")
    unsent = capture(np.ones).call().unsent
    with pytest.raises(AttributeError, match=r"2\.6\.0.*2\.5\.2"):
        decode_result(raising("AttributeError", "newer"), unsent=unsent)
    with pytest.raises(ValueError, match=r"^negative$"):
        decode_result(raising("ValueError", "negative"), unsent=unsent)


def test_a_name_that_only_this_python_has_is_explained(monkeypatch):
    monkeypatch.setattr(versions, "SANDBOX_PYTHON", (3, 99))
    with pytest.raises(AttributeError, match=r"has ast\.Name, but the sandbox's Python 3\.99"):
        decode_result(raising("AttributeError", "module 'ast' has no attribute 'Name'"))


@pytest.mark.long
def test_the_imports_of_a_named_package_count(old_pandas, tmp_path, monkeypatch):
    (tmp_path / "lab_tables.py").write_text(SCRIPT)
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.warns(LibraryVersionDiffers, match=BOTH):
        PreparedFunction(len, RuntimeChoice("python-science", ["lab_tables"]))


def test_libraries_that_only_draw_count_for_code_that_draws(monkeypatch):
    monkeypatch.setattr(versions, "version_pair", lambda module: module)
    for module in versions.PLOTTING:
        monkeypatch.delitem(sys.modules, module, raising=False)

    def compared(*words):
        imports = versions.without_idle_plotting(frozenset({"matplotlib", "numpy"}), words)
        return versions.compare_versions(imports, names=words) & {*versions.PLOTTING, "numpy"}

    assert compared("mean", "config") == {"numpy"}
    assert compared("plot") == {"matplotlib", "numpy"}
    assert compared("plot", "contourf") == {"contourpy", "matplotlib", "numpy"}


def test_a_script_and_its_error_name_the_versions(old_pandas, tmp_path):
    (tmp_path / "helper.py").write_text(SCRIPT)
    script = tmp_path / "job.py"
    script.write_text("from helper import main")
    with pytest.warns(LibraryVersionDiffers, match=BOTH):
        called = UnitFolder(script=script).function(read_script(script), "main")
    outcome = SimpleNamespace(status=Status.OK, log=b"", output=raising("KeyError", "M"))
    assert BOTH in decode_outcome(outcome, called.versions).failure.traceback
    with pytest.warns(LibraryVersionDiffers, match=BOTH):
        function_source(tmp_path / "helper.py", "main", {})


def test_a_researcher_is_warned_and_an_owners_versions_flag_no_answer(old_pandas, tmp_path):
    assert BOTH in doubts_before_asking(SCRIPT.encode(), [])[0]
    (tmp_path / "rows.csv").write_text("a\n1\n")
    assert running._prepare(SCRIPT.encode(), {"data": 1}, running.read_folder(tmp_path))[2] == []


def test_a_helper_beside_a_batch_causes_no_warning_of_hash():
    with warnings.catch_warnings(record=True, action="always") as caught:
        capture(CALL_SOME).call((guest_function(checks_guest.order),))
    assert caught == []


def test_old_names_of_frequencies_are_translated_by_their_use(monkeypatch):
    monkeypatch.setattr(pd.offsets, "MonthEnd", lambda: SimpleNamespace(freqstr="M"))
    forms = [("regular index", "2M"), ("regular index", "W-MON"), ("periods", "M"), ("period", "A-DEC")]
    assert [with_present_name(form)[1] for form in forms] == ["2ME", "W-MON", "M", "Y-DEC"]


def runtime_facts(names):
    loaded = names.keys() & sys.modules.keys()
    pythons = {module: metadata.metadata(name).get("Requires-Python", "") for module, name in names.items()}
    return sys.version_info[:2], loaded, pythons


def dates():
    from dateutil import parser, relativedelta, rrule

    texts = ("1/2/2003", "13.2.2003 4pm", "Jan 31, 2024", "2003-01-02T03:04:05.6+01:00", "20030102")
    days = [parser.parse(text, dayfirst=first) for text in texts for first in (False, True)]
    days += [day + relativedelta.relativedelta(months=1) for day in days]
    days += rrule.rrule(rrule.MONTHLY, days[4], count=3)
    return [day.isoformat() for day in days]


@pytest.mark.science
def test_the_tables_describe_the_runtime(science):
    names = {module: versions.DISTRIBUTIONS.get(module, module) for module in science_packages()}
    with LocalExecutor(1, runtime=science) as executor:
        python, loaded, pythons = executor.submit(runtime_facts, names).result()
        assert executor.submit(dates).result() == dates()
    assert (python, loaded) == (versions.SANDBOX_PYTHON, versions.PRELOADED)
    for module in pythons.keys() - versions.ALIKE.keys():
        oldest = versions.PYTHON_MIN.get(module, (3, 11))
        assert ".".join(map(str, oldest)) in SpecifierSet(pythons[module]), module


def test_allow_accepts_another_version_without_a_warning(old_pandas):
    report = VersionReport(allowed=Allowed.of([LibraryVersionDiffers]))
    with warnings.catch_warnings(action="error"):
        report.add(compare_versions(["pandas"]))
    assert re.search(BOTH, report.lines()[0])
