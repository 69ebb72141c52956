"""The user hears of a package that miners may confuse with a stranger's."""

from pathlib import Path

import pytest

from noria.functions.results.notices import SandboxWarning
from noria.native.dependencies.requirements import PackageResolver

URL = "https://ada:secret@index.test/simple"
METADATA = "Name: lab\nVersion: 1.0\n"


@pytest.fixture(autouse=True)
def lab(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PIP_CONFIG_FILE", "pip.conf")
    Path("lab.py").touch()
    Path("lab-1.0.dist-info").mkdir()
    Path("lab-1.0.dist-info/METADATA").write_text(METADATA)
    Path("lab-1.0.dist-info/RECORD").write_text("lab.py,,\n")
    monkeypatch.syspath_prepend(tmp_path)


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("lab-1.0.dist-info/METADATA", METADATA + "Classifier: Private :: Do Not Upload\n"),
        ("uv.lock", f"[[package]]\nname = 'lab'\nsource.registry = '{URL}'"),
        ("poetry.lock", f"[[package]]\nname = 'Lab'\nsource.url = '{URL}'"),
        ("pip.conf", f"[global]\nextra-index-url = {URL}"),
    ],
    ids=range(4),
)
def test_a_sign_of_a_private_index_warns_until_the_user_decides(file, text):
    Path(file).write_text(text)
    with pytest.warns(SandboxWarning, match="a stranger's package") as caught:
        assert PackageResolver().resolve(["lab"]).packages == ("lab==1.0",)
    assert "secret" not in str(caught[0].message)
    assert PackageResolver(["lab==1.0"]).resolve([]).installs("lab")
    assert not PackageResolver(["lab@source"]).resolve([]).installs("lab")


def test_public_indexes_and_malformed_files_bring_no_warning():
    Path("uv.lock").write_text("[[package]]\nname = 'lab'\nsource.registry = 'https://pypi.org/simple'")
    Path("poetry.lock").write_text("package = [1]")
    Path("pip.conf").write_text("no section")
    assert PackageResolver().resolve(["lab"]).installs("lab")
