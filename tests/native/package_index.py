"""What `test_packages.py` shares with other tests."""

import base64
import hashlib
import importlib
import os
import sys
import zipfile

import pytest

from noria.jail.packages import cache


def record_line(file, content):
    digest = hashlib.sha256(content.encode() if isinstance(content, str) else content).digest()
    return f"{file},sha256={base64.urlsafe_b64encode(digest).decode().rstrip('=')},\n"


def files_of(name, version, requires=(), files=None):
    info = f"{name}-{version}.dist-info"
    fields = "".join(f"Requires-Dist: {line}\n" for line in requires)
    files = {f"{name}.py": f"VERSION = {version!r}"} if files is None else files
    files[f"{info}/METADATA"] = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{fields}"
    files[f"{info}/WHEEL"] = "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
    return files | {f"{info}/RECORD": "".join(record_line(*each) for each in files.items())}


@pytest.fixture
def publish(tmp_path, monkeypatch):
    """Add wheels to the only place where pip looks."""
    (index := tmp_path / "index").mkdir()
    for name in [name for name in os.environ if name.startswith("PIP_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(index))
    monkeypatch.setattr(cache, "FREE_BYTES_MIN", 0)

    def publish(name, version, *details, **options):
        with zipfile.ZipFile(
            index / f"{name}-{version}-py3-none-any.whl", "w", zipfile.ZIP_DEFLATED
        ) as wheel:
            for file, text in files_of(name, version, *details, **options).items():
                wheel.writestr(file, text)

    return publish


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Install distributions on the client. Their names begin with ``tiny``."""
    (site := tmp_path / "site").mkdir()
    monkeypatch.syspath_prepend(site)

    def install(name, version, *details, url=None, **options):
        direct = {f"{name}-{version}.dist-info/direct_url.json": url} if url else {}
        for file, text in (files_of(name, version, *details, **options) | direct).items():
            (site / file).parent.mkdir(exist_ok=True)
            (site / file).write_text(text)
        os.utime(site, (0, len(list(site.iterdir()))))
        importlib.invalidate_caches()

    yield install
    for name in [name for name in sys.modules if name.startswith("tiny")]:
        del sys.modules[name]
