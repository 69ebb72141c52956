"""The table of libraries agrees with the libraries and with the sandbox."""

import importlib.util
import pkgutil
import subprocess
import sys

import pytest

from noria.functions.capture.analysis import libraries
from noria.functions.capture.state.settings import SENDERS

INSTALLED = [one for one in libraries.SETTINGS if importlib.util.find_spec(one.library)]


def test_the_sandbox_can_send_each_of_its_settings():
    without_attributes = {
        one.setter for one in libraries.SETTINGS if libraries.SANDBOX in one.tiers and not one.attributes
    }
    assert without_attributes <= SENDERS.keys() <= {one.setter for one in libraries.SETTINGS}


@pytest.mark.slow
def test_the_installed_libraries_have_these_names():
    for one in INSTALLED:
        names = [one.setter, *one.others, *[f"{one.library}.{one.getter}"] * bool(one.getter)]
        assert all(pkgutil.resolve_name(name) is not None for name in names)


@pytest.mark.long
def test_a_new_process_has_the_defaults():
    program = f"""
import {", ".join(one.library for one in INSTALLED)}
from noria.functions.capture.analysis.libraries import SETTINGS
print([one.title for one in SETTINGS if one.is_changed() or one.changed_attributes()])
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True, timeout=120) == "[]\n"
