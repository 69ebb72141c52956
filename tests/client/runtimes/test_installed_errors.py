"""What goes wrong inside an installed package names ``packages=`` and the native tier."""

import io
import sys
import warnings
import zipfile

import pytest

from noria import LocalExecutor, SandboxWarning
from noria.client.resume.identity.sources import SourceLayout, later_metadata_in, packages_in
from noria.client.runtime_choice import RuntimeChoice
from noria.functions.capture import packages
from noria.functions.capture.origins import CannotTravel
from noria.functions.captured import capture
from tests.client.runtime import python_runtime
from tests.functions.comparison.case import load

REMEDIES = r'packages=\["atlas"\].*NativeExecutor'
ATLAS = """
import importlib.util

exec("def generated():\\n    return 1")

def remote():
    import absent_everywhere.model
def template():
    return importlib.util.find_spec("atlas")
def apply(function):
    return function()
def wrap(function):
    return lambda: function()
def read(engine):
    return __import__(engine).NAME
def read_or_guess():
    try:
        return read("atlas_engine")
    except ImportError:
        return "guess"
"""
FILES = {
    "atlas/__init__.py": ATLAS,
    "atlas/__init__.pyi": "def remote() -> None: ...",
    "atlas/lazy/__init__.py": "with open(__file__ + 'i') as file:  # attach_stub\n  STUB = file.read()",
    "atlas/lazy/__init__.pyi": "from .maps import draw",
    "atlas_engine.py": "NAME = 'engine'",
}
SCRIPT = """
import atlas, multiprocessing
exec("def typed():\\n    return 1")

def remote():
    return atlas.remote()
def generated():
    return atlas.generated()
def template():
    return atlas.template()
def own_error():
    return atlas.apply(lambda: 1 / 0)
def wrapped(function=atlas.wrap(typed)):
    return function()
def stub():
    import atlas.lazy
    return atlas.lazy.STUB
def read(engine):
    try:
        return atlas.read(engine)
    except Exception:
        return None
class Survey:
    def cores(self):
        return multiprocessing.cpu_count()
    def ask(self, name):
        try:
            return getattr(self, name)()
        except Exception:
            return None
"""


@pytest.fixture
def script(tmp_path, monkeypatch):
    for name, text in FILES.items():
        path = tmp_path / "site-packages" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    monkeypatch.syspath_prepend(tmp_path / "site-packages")
    # Reading the real environment's distributions takes a second.
    monkeypatch.setattr(packages, "_distributions_by_package", lambda _: {})
    yield load("atlas_script", SCRIPT, tmp_path)
    for name in [name for name in sys.modules if name.startswith("atlas")]:
        del sys.modules[name]


def test_a_refusal_gives_both_remedies_unless_the_object_is_the_users(script):
    for function in script.remote, script.generated:
        with pytest.raises(CannotTravel, match=REMEDIES) as caught:
            capture(function)
        assert caught.value.remedy not in str(caught.value)
    with pytest.raises(CannotTravel, match="define it in a file"):
        capture(script.wrapped)


@pytest.mark.long
def test_an_error_in_a_copied_package_gives_both_remedies(script):
    with LocalExecutor(1, runtime=python_runtime()) as executor:
        with pytest.raises(ValueError, match=f"(?s)__spec__ is None.*{REMEDIES}"):
            executor.submit(script.template).result()
        assert not hasattr(executor.submit(script.own_error).exception(), "__notes__")
        with pytest.raises(SandboxWarning, match=r"the method Survey\.cores, and a call has caught.*allow="):
            executor.submit(script.Survey().ask, "cores").result()


@pytest.mark.long
def test_a_whole_package_has_its_stubs_and_fails_for_a_lack_that_the_call_hides(script):
    with LocalExecutor(1, runtime=python_runtime(), packages=["atlas"]) as executor:
        with warnings.catch_warnings(action="error"):
            assert executor.submit(script.stub).result() == FILES["atlas/lazy/__init__.pyi"]
            assert executor.submit(script.read, "absent_everywhere").result() is None
            assert executor.submit(script.atlas.read_or_guess).result() == "guess"
        with pytest.raises(SandboxWarning, match=r"needed atlas_engine.*packages=.*NativeExecutor.*allow="):
            executor.submit(script.read, "atlas_engine").result()
        with pytest.raises(ImportError, match=r"arose in atlas.*packages=.*NativeExecutor"):
            executor.submit(script.remote).result()


def test_only_needed_stubs_travel_and_they_change_no_fingerprint(script, tmp_path):
    with_stub = RuntimeChoice(None, ["atlas"]).bundle
    (tmp_path / "site-packages/atlas/lazy/__init__.pyi").unlink()
    without = RuntimeChoice(None, ["atlas"]).bundle
    assert "atlas/__init__.pyi" not in zipfile.ZipFile(io.BytesIO(with_stub)).namelist()
    assert packages_in(with_stub, (), SourceLayout()) == packages_in(without, (), SourceLayout())
    assert list(later_metadata_in(with_stub)) == ["the stubs of atlas"]
