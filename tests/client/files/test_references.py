"""A file that refers to others gives the right result in a native call, or a warning names what it lacks."""

import warnings
from pathlib import Path
from types import FunctionType

import pytest

from noria import FileNotSent, NativeExecutor
from noria.client.files.diagnostics.references import HDF5_SIGNATURE
from noria.client.files.executor_files import ExecutorFiles
from tests.native.jails import require_jail

VIEW = Path("data/view.h5")


def problems(*arguments, files=None):
    with warnings.catch_warnings(record=True, action="always") as caught:
        made = ExecutorFiles(files, keeps_tmp=True)
        for _ in range(2):
            made.call("f", arguments)
    return [str(each.message) for each in caught]


def total(path, *_others):
    import h5py

    with h5py.File(path) as file:
        return int(sum(each[...].sum() for each in file.values() if each is not None))


def write_view(kind, source, reference):
    h5py = pytest.importorskip("h5py")
    with h5py.File(source, "w") as file:
        file["x"] = [1, 2, 3]
    with h5py.File(VIEW, "w", userblock_size=512) as file:
        if kind == "link":
            file["x"] = h5py.ExternalLink(reference, "x")
        else:
            layout = h5py.VirtualLayout((3,), "i8")
            layout[:] = h5py.VirtualSource(reference, "x", (3,))
            file.create_virtual_dataset("x", layout)


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "source", "reference"),
    [
        ("virtual", "data/part.h5", "part.h5"),
        ("link", "data/part.h5", "part.h5"),
        ("virtual", "data/part.h5", "data/part.h5"),
        ("virtual", "data/part.h5", "{project}/data/part.h5"),
        ("link", "part.h5", "../part.h5"),
        ("virtual", "data/empty/part.h5", "{project}/data/empty/part.h5"),
    ],
)
def test_a_call_is_warned_of_exactly_if_hdf5_could_miss_a_source(project, kind, source, reference):
    require_jail()
    write_view(kind, source, reference.format(project=project))
    assert total(VIEW) == 6
    part = Path(source)
    calls = [
        (VIEW,),
        (VIEW, part),
        (project / VIEW,),
        (project / VIEW, project / part),
        (project / VIEW, part),
    ]
    totals = []
    outcomes = [(6, []), (0, [FileNotSent])]
    if reference == "{project}/data/empty/part.h5":
        # Only the link to the current folder reaches this source, and an older miner makes none.
        outcomes = [(6, [FileNotSent]), (0, [FileNotSent])]
    with NativeExecutor.local(1) as executor:
        for number, call in enumerate(calls):
            # Each function is warned of only once.
            function = FunctionType(total.__code__.replace(co_name=f"total_{number}"), globals())
            with warnings.catch_warnings(record=True, action="always") as caught:
                totals.append(executor.submit(function, *call).result())
            assert (totals[-1], [each.category for each in caught]) in outcomes
    assert 0 in totals


@pytest.mark.slow
def test_the_warning_names_both_files_once_also_for_files_of_every_call():
    write_view("virtual", "data/part.h5", "part.h5")
    for found in (problems(VIEW), problems(files=[VIEW])):
        assert len(found) == 1
        assert "view.h5' needs" in found[0]
        assert "part.h5'" in found[0]
    assert problems(files=["data"]) == problems(Path("data/part.h5"), files=[VIEW]) == []
    Path("data/part.h5").unlink()
    assert problems(VIEW) == []


@pytest.mark.slow
def test_an_hdf5_file_that_cannot_be_read_is_sent_with_a_notice(capsys):
    VIEW.write_bytes(HDF5_SIGNATURE + b"damaged")
    assert problems(VIEW) == []
    assert capsys.readouterr().err.count("not checked for references") == 1


@pytest.mark.parametrize(
    ("name", "sidecar"), [("a.shp", "a.prj"), ("a.tif", "a.tif.msk"), ("a.png", "a.wld")]
)
def test_a_sidecar_that_stays_behind_is_named(name, sidecar):
    path = Path("data", name)
    path.touch()
    assert problems(path) == []
    path.with_name(sidecar).touch()
    [warning] = problems(path)
    assert sidecar in warning
    assert problems(path, path.with_name(sidecar)) == problems(path.absolute(), files=["data"]) == []
