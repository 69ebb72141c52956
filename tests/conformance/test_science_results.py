"""The results of python-science, compared with native scikit-learn and with a second engine."""

import pytest

from noria._core import Sandbox
from tests.science.computations import GROUPS, measure, recorded
from tests.science.units import load, run

pytestmark = [pytest.mark.conformance, pytest.mark.timeout(3600)]


def test_all_estimators_predict_as_they_do_natively(science):
    from sklearn.utils import all_estimators

    from tests.science.estimators import differences, outputs

    kinds = [kind for _, kind in all_estimators()]
    assert len(kinds) > 200
    assert differences(outputs(kinds), run(load(science), outputs, kinds)) == {}


def test_an_engine_without_processor_features_has_the_recorded_output_and_fuel(science, tmp_path):
    program = Sandbox(tmp_path, "baseline").load(science.path.read_bytes())
    assert {group: measure(program, group) for group in GROUPS} == recorded(program.id)
