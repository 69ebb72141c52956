"""A unit with a folder completes the files that its call leaves open, as Python does at exit."""

# ruff: noqa: PTH102, PTH123, SIM115

import gzip
import io
import lzma
import zipfile

import pytest

from noria.functions.captured import SCIENCE
from noria.work.files.manifest import Folder
from tests.client.runtime import python_runtime
from tests.sandbox.folder_runs import run
from tests.science.units import load

pytestmark = pytest.mark.slow


def leaves_files_open():
    import atexit
    import csv
    import gzip
    import logging.handlers
    import lzma
    import os
    import sys
    import tempfile
    import zipfile

    class Report:
        def __init__(self):
            self.file = gzip.open("report.gz", "wt")

        def __del__(self):
            self.file.write("end")

    os.mkdir("matplotlib")
    table = csv.writer(open("matplotlib/table.csv", "w"))
    table.writerow([1, 2])
    archive = zipfile.ZipFile("all.zip", "w")
    inner = lzma.open(archive.open("inner.xz", "w"), "wt")
    inner.write("inner")
    log = logging.getLogger("run")
    log.addHandler(logging.handlers.MemoryHandler(100, target=logging.FileHandler("run.log")))
    log.warning("held")
    last = open("last.txt", "w")
    atexit.register(last.write, "bye")
    atexit.register(print, "no part of the result", flush=True)
    temporary = tempfile.NamedTemporaryFile(dir="."), tempfile.TemporaryDirectory(dir=".")
    open(f"{temporary[1].name}/part", "w").close()
    sys.kept = table, archive, inner, temporary, Report()
    return 7


def check(value, files):
    assert value == 7
    assert gzip.decompress(files.pop("report.gz")) == b"end"
    assert lzma.decompress(zipfile.ZipFile(io.BytesIO(files.pop("all.zip"))).read("inner.xz")) == b"inner"
    assert files == {"matplotlib/table.csv": b"1,2\r\n", "run.log": b"held\n", "last.txt": b"bye"}


@pytest.mark.long
def test_open_files_return_whole():
    check(*run(load(python_runtime()), leaves_files_open, Folder([]), None))


def test_open_files_return_whole_from_the_scientific_runtime(science):
    check(*run(load(science), leaves_files_open, Folder([]), None, SCIENCE))
