"""A result must not name an outside file by a path that only a jail has."""

import bz2
import gzip
import io
import lzma
import os
import random
import tempfile
import zipfile
from pathlib import Path

import pytest

from noria.workflows.jail import false_paths
from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, project_with, snakemake

RULES = """
    FAR = config["far"]
    rule packed:
        input: "linked"
        output: "packed.gz"
        shell: "realpath {input} | gzip > {output}"
    rule beside:
        input: FAR + "/a"
        output: touch("out/done")
        shell: "realpath --relative-to=. {input} > out/origin.txt"
    rule logged:
        input: FAR + "/a"
        output: "logged.gz"
        log: "logged.log"
        shell: "realpath {input} | tee .history > {log}; gzip < {input} > {output}"
    rule links:
        input: FAR + "/a", "logged.gz"
        output: "out/relative", "out/absolute", FAR + "/back"
        shell:
            "ln -sr {input[0]} {output[0]}; ln -s $(realpath {input[0]}) {output[1]};"
            "ln -sr {input[1]} {output[2]}"
"""
FALSE = b"/study/.noria-up-1/raw/a.fq"


def _zipped(content: bytes) -> bytes:
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("first", b"")
        archive.writestr("second", content)
    return file.getvalue()


def _in_members(content: bytes) -> bytes:
    """Compress as BAM does."""
    return b"".join(gzip.compress(content[start : start + 20]) for start in range(0, len(content), 20))


def _is_found(tmp_path: Path, content: bytes) -> bool:
    (tmp_path / "result").write_bytes(content)
    return bool(false_paths.with_false_paths([str(tmp_path / "result")]))


@pytest.mark.long
def test_a_rule_that_writes_such_a_path_fails_until_the_user_accepts_it(tmp_path):
    require_jail()
    folder = project_with(tmp_path, RULES)
    # No folder that a jail could mirror holds both this one and the project.
    with tempfile.TemporaryDirectory(dir="/tmp") as far:
        Path(far, "a").write_text("far\n")
        options = *IN_JAIL, "--keep-going", "--config", f"far={far}"
        done = snakemake(folder, "beside", "links", *options)
        assert "a file outside the project (see 'out/origin.txt')" in done.stdout, done.stdout
        assert (folder / "out/absolute").is_symlink(), done.stdout
        assert (folder / "out/absolute").readlink() == Path(far, "a")
        assert str((folder / "out/relative").readlink()) == os.path.relpath(f"{far}/a", folder / "out")
        assert str(Path(far, "back").readlink()) == os.path.relpath(folder / "logged.gz", far)

        (folder / "linked").symlink_to(f"{far}/a")
        done = snakemake(folder, "packed", *options)
        assert "a file outside the project (see 'packed.gz')" in done.stdout, done.stdout
        done = snakemake(folder, "packed", "beside", *options, "--noria-any-paths")
    assert done.returncode == 0, done.stdout


def test_a_path_in_an_array_of_strings_is_found(tmp_path):
    assert _is_found(tmp_path, _zipped(FALSE.decode().encode("utf-32-le")))


@pytest.mark.parametrize("pack", [bytes, gzip.compress, _in_members, bz2.compress, lzma.compress, _zipped])
def test_a_path_is_found_at_any_place_and_damage_raises_nothing(tmp_path, monkeypatch, pack):
    monkeypatch.setattr(false_paths, "BLOCK_BYTES", 64)
    chance = random.Random(1)
    for length in range(0, 200, 7):
        assert _is_found(tmp_path, pack(b"x" * length + FALSE + b"y" * 50))
        clean = bytearray(pack(b"x" * length + b"/raw/a.fq"))
        assert not _is_found(tmp_path, clean)
        clean[chance.randrange(len(clean))] ^= 0xFF
        assert not _is_found(tmp_path, clean[: chance.randrange(2 * len(clean))])


def test_only_the_start_of_a_large_file_is_unpacked(tmp_path, monkeypatch):
    monkeypatch.setattr(false_paths, "UNPACKED_BYTES_MAX", 2 << 20)
    assert _is_found(tmp_path, gzip.compress(bytes(1 << 20) + FALSE * 9 + bytes(8 << 20)))
    assert not _is_found(tmp_path, gzip.compress(bytes(8 << 20) + FALSE * 9))
