"""Conda packages that give an environment this machine's Python, a pip, and Python distributions."""

import platform
import sys
from pathlib import Path

import pytest

from noria.work.runtimes.download import bundled_pip
from tests.native.package_index import files_of

SITES = "lib/python{}.{}/site-packages".format(*sys.version_info)


def add_python(channel) -> tuple[str, str]:
    """Publish both, and return their lines. The prefix becomes a virtual environment, with pip as a zip."""
    if (wheel := bundled_pip()) is None:
        pytest.skip("this Python bundles no pip")
    program = Path(sys.executable).resolve()
    settings = {"pyvenv.cfg": f"home = {program.parent}\ninclude-system-site-packages = false\n"}
    pip = {f"{SITES}/pip.zip": wheel.read_bytes(), f"{SITES}/pip.pth": "pip.zip\n"}
    return (
        channel.add("python", platform.python_version(), files=settings, links={"bin/python": str(program)}),
        channel.add("pip", files=pip, depends=["python"]),
    )


def add_distribution(channel, package, name, version, requires=()) -> str:
    """Publish a conda `package` with the module and the distribution `name`."""
    files = {f"{SITES}/{path}": text for path, text in files_of(name, version, requires).items()}
    record = f"{name}-{version}.dist-info/RECORD"
    files[f"{SITES}/{record}"] += f"{record},,\n"
    return channel.add(package, version, files=files, depends=["python"])
