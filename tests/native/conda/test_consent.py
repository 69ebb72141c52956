"""How an owner allows conda channels."""

import pytest

from noria.cli.mining.native import NativeOptions
from noria.jail.conda import channels
from noria.jail.conda.channels import InvalidChannels, parse_channels
from noria.node.config_sources import load_config
from noria.node.errors import InvalidConfiguration
from noria.primitives.errors import BadArgument
from tests.native.jails import require_jail

LISTED = "conda-forge, lab=https://lab.noria.test/t/hunter2/lab/"


def test_a_list_gives_the_url_of_each_name():
    assert parse_channels(LISTED) == {
        "conda-forge": "https://conda.anaconda.org/conda-forge",
        "lab": "https://lab.noria.test/t/hunter2/lab",
    }
    assert parse_channels("none") == parse_channels("") == {}


@pytest.mark.parametrize(
    "text",
    [
        *(
            "https://hunter2@a.test/x",
            "a,,b",
            "none,a",
            "../hunter2",
            ",".join("a" * 33),
            "a,a=http://hunter2",
        ),
        *(
            "a=",
            "a=file:///hunter2",
            "a=http://a.test/?hunter2",
            "a=http://a.test:hunter2",
            "a=http:///hunter2",
        ),
    ],
)
def test_an_invalid_list_is_refused_without_its_urls(text):
    with pytest.raises(InvalidChannels) as caught:
        parse_channels(text)
    assert "hunter2" not in str(caught.value)


def test_consent_names_the_channels_and_can_be_withdrawn(tmp_path, capsys, monkeypatch):
    require_jail()
    monkeypatch.setattr(channels, "has_rattler", lambda: True)
    saved = NativeOptions(native=True, native_conda=LISTED).settings(tmp_path)
    said = " ".join(capsys.readouterr().err.split())
    assert (saved["native_conda"], "conda-forge, lab." in said, "hunter2" in said) == (LISTED, True, False)
    assert NativeOptions(native=True, native_conda="none").settings(tmp_path, saved)["native_conda"] == "none"
    assert "--native-conda" not in capsys.readouterr().err
    assert NativeOptions(native=False).settings(tmp_path, saved)["native_conda"] is None


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (NativeOptions(native_conda=LISTED), "needs --native"),
        (NativeOptions(native=True, native_conda=""), "is empty"),
        (NativeOptions(native=True, native_conda="a b"), "--native-conda: entry 1"),
        (NativeOptions(native=True, native_conda=LISTED), r"pip install 'noria\[conda\]'"),
    ],
)
def test_invalid_options_and_a_missing_extra_are_refused(options, message, tmp_path, monkeypatch):
    monkeypatch.setattr(channels, "has_rattler", lambda: False)
    with pytest.raises(BadArgument, match=message):
        options.settings(tmp_path)


def test_a_node_checks_its_setting_and_shows_no_token():
    assert "hunter2" not in repr(load_config(None, {"NORIA_NATIVE_CONDA": LISTED}, {}))
    with pytest.raises(InvalidConfiguration, match=r"NORIA_NATIVE_CONDA.*entry 1"):
        load_config(None, {"NORIA_NATIVE_CONDA": "a b"}, {})
