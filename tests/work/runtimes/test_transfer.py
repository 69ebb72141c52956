"""Exporting a runtime as one file, and importing it without a registry."""

import errno
import gzip
import os
import random
import tarfile
from dataclasses import replace

import pytest

from noria.work.runtimes import (
    BadRuntimeFile,
    RuntimeMissing,
    export_runtime,
    import_runtime,
    installed,
    local,
    pinned,
    transfer,
)
from noria.work.units.ids import program_id
from tests.cli.command import assert_one_line_error, noria_here
from tests.work.modules import ECHO

pytestmark = pytest.mark.slow

PIN = replace(pinned("python"), program_id=program_id(ECHO))
NAME = f"python-{PIN.program_id.hex()[:16]}.wasm"


@pytest.fixture
def exported(tmp_path, monkeypatch):
    """The export of another machine. This one has an empty cache."""
    for module in (local, transfer):
        monkeypatch.setattr(module, "pinned", lambda name: PIN if name == "python" else pinned(name))
    monkeypatch.setenv("NORIA_CACHE", str(tmp_path / "cache"))
    monkeypatch.delattr(local, "download")
    (tmp_path / "other").mkdir()
    local.store(PIN, tmp_path / "other", ECHO)
    return export_runtime("python", tmp_path, folder=tmp_path / "other")


def archive(name=NAME, module=ECHO, size=None, rest=b""):
    entry = tarfile.TarInfo(name)
    entry.size = len(module) if size is None else size
    return gzip.compress(entry.tobuf(tarfile.PAX_FORMAT) + module + rest, 1)


def test_the_commands_move_a_runtime_with_its_licences(exported, tmp_path, capsys):
    assert_one_line_error(noria_here(capsys, "runtime", "export", "-o", tmp_path), 1, "not installed")
    assert "python is ready" in noria_here(capsys, "runtime", "import", exported).stdout
    assert installed().path.read_bytes() == ECHO
    installed().path.write_bytes(b"damaged")
    assert import_runtime(exported).path.read_bytes() == ECHO
    assert noria_here(capsys, "runtime", "export", "--output", tmp_path / "again").returncode == 0
    assert (tmp_path / "again").read_bytes() == exported.read_bytes()
    with tarfile.open(exported) as opened:
        assert opened.getnames()[0] == NAME
        assert b"NumPy Developers" in opened.extractfile("LICENSES/numpy.txt").read()
    assert_one_line_error(noria_here(capsys, "runtime", "import", tmp_path / "absent"), 1, "cannot read")


@pytest.mark.long
@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda data: data[:-1], "incomplete"),
        (lambda data: data[:20], "incomplete"),
        (lambda data: data[:-8] + bytes(8), "damaged"),
        (lambda _: b"", "not an exported runtime"),
        (lambda _: b"<html>" * 200, "not an exported runtime"),
        (lambda _: archive("../" + NAME), "not an exported runtime"),
        (lambda _: archive(size=1 << 30), "not an exported runtime"),
        (lambda _: archive(rest=bytes(17 << 20)), "not an exported runtime"),
        (lambda _: archive(module=ECHO + b"\0\1\0"), "damaged or forged"),
        (lambda _: archive("python-0123456789abcdef.wasm"), "same release"),
    ],
)
def test_a_bad_file_installs_nothing(exported, change, reason):
    exported.write_bytes(change(exported.read_bytes()))
    with pytest.raises(BadRuntimeFile, match=reason):
        import_runtime(exported)
    with pytest.raises(RuntimeMissing):
        installed()


@pytest.mark.long
def test_any_damage_is_refused_or_harmless(exported):
    chance, intact = random.Random(1), archive()
    for _ in range(200):
        data = bytearray(intact)
        data[chance.randrange(len(data))] = chance.randrange(256)
        exported.write_bytes(data)
        try:
            assert import_runtime(exported).path.read_bytes() == ECHO
        except BadRuntimeFile:
            continue


def test_an_export_loses_no_file(exported, tmp_path, monkeypatch):
    def full(descriptor):
        raise OSError(errno.ENOSPC, "No space left on device")

    (tmp_path / "notes").write_text("mine")
    before = {path: path.is_file() and path.read_bytes() for path in tmp_path.iterdir()}
    with pytest.raises(BadRuntimeFile, match="choose another name"):
        export_runtime("python", tmp_path / "notes", folder=tmp_path / "other")
    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(BadRuntimeFile, match="No space"):
        export_runtime("python", exported, folder=tmp_path / "other")
    assert {path: path.is_file() and path.read_bytes() for path in tmp_path.iterdir()} == before
