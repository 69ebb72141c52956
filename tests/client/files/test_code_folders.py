"""Miners do not learn the names of the folders in which the user's code lies, unless the code reads them."""

import io
import os
import subprocess
import sys
import textwrap
import zipfile
from pathlib import Path

import pytest

import noria
from noria.client.files.code_folders import CodeFolders
from noria.native.packed_bootstrap import packed_bootstrap
from tests.native.jails import require_jail

START = """
import inspect, operator, pathlib, sys, traceback, warnings
import pytest
from noria import FileNotSent, LocalExecutor, NativeExecutor
from noria.client.dispatch.local_backend import LocalBackend
from noria.jail.machine import Machine
import helper, lab.tables
warnings.simplefilter("error")
sent = []

def record(owner, name, describe):
    method = getattr(owner, name)
    def recording(*arguments, **options):
        sent.append(describe(*arguments))
        return method(*arguments, **options)
    setattr(owner, name, recording)

def listed(source):
    return repr(source and source.folder).encode()

def of_a_jail(_machine, _owner, call, data, source, *_):
    return repr(call).encode() + data + listed(source)

record(Machine, "start", of_a_jail)
record(LocalBackend, "start_unit", lambda _self, _program, data, _end, files: data + listed(files.source))

def run(function, *arguments):
    return executor.submit(function, *arguments).result()

def is_told():
    assert sent
    return any(b"telling" in one for one in sent)
"""
FILES = {
    "telling-project/helper.py": """
        import mimetypes
        mimetypes.add_type("text/lab", ".lab")
        class Model:
            def kind(self): return mimetypes.guess_type("a.lab")[0]
        def double(x): return 2 * x
        def fail(): raise ValueError("refused")
    """,
    "telling-project/late.py": "VALUE = 3",
    "telling-project/settings.toml": "",
    "lib/lab/__init__.py": "",
    "lib/lab/rates.txt": "7",
    "lib/lab/tables.py": """
        import pathlib
        HERE = pathlib.Path(__file__).parent
        def rates(): return (pathlib.Path(__file__).parent / "rates.txt").read_text()
        def again(): return (HERE / "rates.txt").read_text()
        def place(): return str(pathlib.Path(__file__).with_name("rates.txt"))
        def above(): return pathlib.Path(__file__).with_name("rates.txt").parents[2].name
    """,
}


@pytest.fixture
def script(tmp_path):
    """Run a script by its absolute name, with a package that lies beside its project."""
    top = tmp_path / "telling-client"
    folder = top / "telling-project"

    def script(text):
        for name, content in {**FILES, "telling-project/script.py": START + textwrap.dedent(text)}.items():
            (top / name).parent.mkdir(parents=True, exist_ok=True)
            (top / name).write_text(textwrap.dedent(content))
        env = os.environ | {"PYTHONPATH": str(top / "lib")}
        command = [sys.executable, folder / "script.py"]
        ended = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=200)
        assert ended.returncode == 0, ended.stderr

    return script


@pytest.mark.long
@pytest.mark.parametrize("make", ["LocalExecutor", "NativeExecutor.local"])
def test_nothing_that_goes_to_a_miner_names_the_folders_of_the_project(script, make):
    if "Native" in make:
        require_jail()
    text = f"""
        executor = {make}(1, packages=["lab"])
        assert run(lambda x: helper.double(x) + 1, 2) == 5
        assert run(lab.tables.rates) == run(lab.tables.again) == "7"
        assert run(lambda path: path.read_text(), pathlib.Path("late.py").absolute()) == "VALUE = 3"
        with pytest.raises(ValueError, match="refused"):
            run(helper.fail)
        assert not is_told()
    """
    script(text)


@pytest.mark.long
def test_the_script_gets_the_real_names_back(script):
    require_jail()
    text = """
        def imports():
            import late
            return late.VALUE
        def caught(path):
            try:
                helper.fail()
            except ValueError:
                return traceback.format_exc(), path
        def looks_beside_its_caller():
            # Only the jail notices this, as it does a library's lookup.
            path = pathlib.Path(inspect.stack()[0].filename).with_name("settings.toml")
            return operator.methodcaller("exists")(path)

        executor = NativeExecutor.local(1)
        assert run(imports) == 3
        assert run(helper.Model().kind) == "text/lab"
        assert run(lambda: inspect.getsource(helper.double)) == inspect.getsource(helper.double)
        with pytest.raises(ValueError) as raised:
            run(lambda: helper.fail())
        text, path = run(caught, pathlib.Path("late.py").absolute())
        assert path == pathlib.Path("late.py").absolute()
        for text in (text, str(raised.value.__cause__)):
            assert f'File "{__file__}", line' in text
            assert f'File "{helper.__file__}", line 7, in fail\\n    def fail(): raise' in text
        assert run(lab.tables.place) == lab.tables.place()
        with pytest.raises(FileNotSent, match="'withheld-folder' in place of"):
            run(lab.tables.above)
        with pytest.raises(FileNotSent, match="telling-project/settings.toml"):
            run(looks_beside_its_caller)
        assert not is_told()
    """
    script(text)


@pytest.mark.long
def test_code_that_reads_the_name_of_its_file_gets_the_real_one(script):
    require_jail()
    text = """
        readers = [
            lambda: len(pathlib.Path(__file__).parent.name),
            lambda: len(helper.__file__),
            lambda: len(globals()["__file__"]),
            lambda: len(inspect.getfile(helper.double)),
            lambda: len(sys.argv[0]),
        ]
        for reader in readers:
            with NativeExecutor.local(1) as executor:
                assert run(helper.double, 1) == 2
                assert run(reader) == reader()
        assert is_told()
        with NativeExecutor.local(1) as executor:
            items = [{"f": lambda: 0}] * 3 + [{"f": readers[0]}]
            assert list(executor.map(lambda item: item["f"](), items, chunksize=1))[-1] == readers[0]()
    """
    script(text)


def test_the_bootstrap_does_not_name_the_folders_of_this_installation():
    with zipfile.ZipFile(io.BytesIO(packed_bootstrap()[4:])) as archive:
        code = b"".join(map(archive.read, archive.namelist()))
    assert os.fsencode(Path(noria.__file__).parent) not in code
    assert os.fsencode(sys.prefix) not in code


def test_each_file_has_its_own_name_and_the_way_back():
    folders = CodeFolders([Path("/disk/ada/study"), Path("/home/ada/study")])
    files = ["/disk/ada/study/a.py", "/disk/ada/a.py", "/disk/ada/study2/a.py", "/home/ada/study/../a.py"]
    hidden = list(map(folders.hide, files))
    assert not any("ada" in name for name in hidden)
    assert list(map(folders.original, hidden)) == files
    assert [folders.hide(name) for name in ("/opt/a.py", "<string>")] == ["/opt/a.py", "<string>"]
