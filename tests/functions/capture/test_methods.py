"""A method that cannot be sent stops only the calls that name it."""

import copyreg

import pytest

from noria.functions.capture.classes import methods
from noria.functions.capture.origins import CannotTravel
from noria.functions.captured import capture
from tests.functions.comparison.case import load

SURVEY = """
import abc, functools, multiprocessing

def cores():
    return multiprocessing.cpu_count()

class Base(abc.ABC):
    def start(self):
        return self.score_all()
    def score_all(self):
        return multiprocessing.Pool()

class Survey(Base):
    def score(self, answer):
        return 2 * answer
    @classmethod
    def workers(cls):
        return cores()
    @functools.cached_property
    def size(self):
        return cores()
    @functools.cache
    def cached(self):
        return cores()
    def by_name(self, name):
        value = getattr(self, name)
        return value() if callable(value) else value

class Callable(Survey):
    def __call__(self):
        return cores()

def score(survey):
    return survey.score(4)
def start(survey):
    return survey.start()
def start_own():
    return Survey().start()
"""
NUMERIC = """
import numpy
class Table:
    def size(self):
        return 1
    def zeros(self):
        return numpy.zeros(3)
"""


@pytest.fixture(scope="module")
def module(tmp_path_factory):
    return load("survey_of_methods", SURVEY, tmp_path_factory.mktemp("methods"))


@pytest.mark.long
def test_other_methods_run_and_a_computed_name_finds_a_placeholder(guest, module):
    survey = module.Survey()
    assert guest.call(survey.score, 2) == 4
    assert guest.call(module.score, survey) == 8
    for name in "start", "workers", "size", "cached":
        with pytest.raises(ImportError, match=rf"\.{name} was not sent, because of .*multiprocessing"):
            guest.call(survey.by_name, name)


@pytest.mark.long
def test_a_method_that_a_call_needs_is_still_refused(module):
    survey = module.Survey()
    for function, *arguments in (
        [survey.score_all],
        [survey.start],
        [module.Survey.workers],
        [module.Base.start, survey],
        [module.start_own],
        [module.start, survey],
        [callable, survey.start],
        [survey.score, module.start],
        [module.Callable()],
    ):
        with pytest.raises(CannotTravel, match="multiprocessing"):
            capture(function).call(arguments)


def test_an_argument_that_names_an_omitted_method_is_refused_beside_dask(module, monkeypatch):
    hooks = pytest.importorskip("tblib.pickling_support")
    monkeypatch.setitem(copyreg.dispatch_table, CannotTravel, hooks.pickle_exception)
    with pytest.raises(CannotTravel, match="multiprocessing"):
        capture(module.Survey().score).call([module.start])


def test_a_method_that_another_runtime_can_take_is_kept(tmp_path):
    assert capture(load("table_of_methods", NUMERIC, tmp_path).Table().size).runtime == "python-science"


def test_the_captures_of_one_function_are_limited(module, monkeypatch):
    monkeypatch.setattr(methods, "OMITTED_MAX", 1)
    with pytest.raises(CannotTravel, match="multiprocessing"):
        capture(module.Survey().score)
