"""The package's licence texts are those of the runtimes' wheels."""

import lzma

import pytest

from noria.work.runtimes import NAMES, licences_path, pinned
from noria.work.runtimes.download import download
from noria.work.runtimes.licences import pack_licences

pytestmark = pytest.mark.conformance


@pytest.mark.parametrize("name", NAMES)
def test_the_licence_texts_are_the_wheels(name, tmp_path):
    pin = pinned(name)
    # Versions of xz may compress differently.
    found, expected = map(
        lzma.decompress, (licences_path(pin).read_bytes(), pack_licences(download(pin, tmp_path)))
    )
    assert found == expected, f"run: python -m noria.work.runtimes.pin {name}"
