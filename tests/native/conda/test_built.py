"""The client builds what no index has as a wheel, and calls get it with their files."""

import hashlib
import os
import subprocess
import tarfile
from pathlib import Path

import pytest

from noria import NativeExecutor
from noria.native.conda import CondaLocks, lock_of, source_of
from noria.native.conda.pip_section import PipSection
from noria.primitives.errors import InvalidOption
from tests.native.conda.channel import SUBDIR
from tests.native.conda.projects import forge as forge
from tests.native.conda.projects import write_environment
from tests.native.conda.pythons import add_distribution, add_python
from tests.native.jails import require_jail
from tests.native.package_index import files_of
from tests.native.package_index import publish as publish

pytestmark = pytest.mark.long
PROJECT = '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
BACKEND = """
import os, zipfile

def build_wheel(folder, *_, code=None, **__):
    with zipfile.ZipFile(os.path.join(folder, {wheel!r}), "w") as wheel:
        for name, text in ({files!r} | (code or {{{module!r}: open("src/" + {module!r}).read()}})).items():
            wheel.writestr(name, text)
    return {wheel!r}

def build_editable(folder, *_, **__):
    return build_wheel(folder, code={{"own.pth": os.path.abspath("src")}})
"""


@pytest.fixture(autouse=True)
def _with_python(forge, publish, monkeypatch):
    pytest.importorskip("uv")
    monkeypatch.setenv("CONDA_SUBDIR", SUBDIR)
    add_python(forge)


def write_project(folder: Path, name: str, answer: str, requires=(), tag="py3-none-any") -> Path:
    """Write a package whose program prints `answer`. Its build needs no other package."""
    points = {f"{name}-1.0.dist-info/entry_points.txt": f"[console_scripts]\n{name} = {name}:main\n"}
    files = files_of(name, "1.0", requires, points)
    files = {path: text.replace("py3-none-any", tag) for path, text in files.items()}
    (folder / "src").mkdir(parents=True, exist_ok=True)
    (folder / "pyproject.toml").write_text(PROJECT)
    backend = BACKEND.format(wheel=f"{name}-1.0-{tag}.whl", files=files, module=f"{name}.py")
    (folder / "backend.py").write_text(backend)
    (folder / f"src/{name}.py").write_text(f"def main(): print({answer})")
    return folder


def commit(folder: Path) -> str:
    script = "git init -q; git add .; git -c user.name=a -c user.email=a@a.test commit -qm a; git rev-parse @"
    variables = os.environ | {"GIT_CONFIG_GLOBAL": os.devnull}
    return subprocess.check_output(script, shell=True, cwd=folder, env=variables, text=True).strip()


def with_pip(*lines, conda=(), more=""):
    return write_environment(*conda, "pip:" + "".join(f"\n    - {line}" for line in lines), more=more)


def shell(text):
    return subprocess.run(text, shell=True, capture_output=True, text=True).stdout


@pytest.mark.parametrize("mirror", [True, False])
def test_calls_get_a_pinned_commit_and_the_present_source(forge, publish, tmp_path, mirror):
    require_jail()
    publish("base", "3.0")
    add_distribution(forge, "tool", "tool", "0.1")
    repository = write_project(tmp_path / "tool", "tool", "'first'")
    first = commit(repository)
    write_project(Path(), "study", "'old'", ['base; extra == "all"', f"tool @ git+{repository.as_uri()}"])
    Path("loose").mkdir()
    Path("loose/extra.py").write_text("VERSION = 'loose'")
    Path("src/patients.csv").touch()
    Path(".gitignore").write_text("*.zip\n")
    file = with_pip("-e .[all]", conda=["tool"], more="variables: {PYTHONPATH: loose}")
    built = CondaLocks().environment(source_of(file)).built
    assert [(each.name, each.commit) for each in built] == [("study", ""), ("tool", first)]

    commit(write_project(repository, "tool", "'second'"))
    Path("src/study.py").write_text("import base, extra\ndef main(): print(base.VERSION, extra.VERSION)")
    with NativeExecutor.local(conda=file, files=["loose"], mirror=mirror) as executor:
        assert executor.submit_command(["tool"]).result() == b"first\n"
        assert executor.submit(shell, "study; cd /; tool").result() == "3.0 loose\nfirst\n"
        listed = executor.submit_command(["sh", "-c", "echo $PYTHONPATH; ls src"]).result().split()
        assert listed == [b"loose", b"study.py"]
    with NativeExecutor.local(mirror=mirror) as executor:
        assert executor.options(conda=file).submit_command(["tool"]).result() == b"first\n"

    Path(built[1].archive).unlink()
    with pytest.raises(InvalidOption, match="missing or changed"):
        lock_of(file)


def test_a_project_whose_requirements_change_is_solved_again(publish):
    publish("base", "3.0")
    write_project(Path(), "study", "")
    assert "base" not in str(lock_of(file := with_pip("-e .")))
    write_project(Path(), "study", "", ["base"])
    Path("pyproject.toml").write_text(f"{PROJECT}# Now with base\n")
    assert "pip/base-3.0" in str(lock_of(file))


def test_a_release_without_a_wheel_is_built_if_it_has_its_hash(tmp_path, publish):
    project = write_project(tmp_path / "tool", "tool", "")
    with (project / "backend.py").open("a") as backend:
        backend.write(f"open({str(ran := tmp_path / 'ran')!r}, 'w').close()\n")
    with tarfile.open(source := tmp_path / "index/tool-1.0.tar.gz", "w:gz") as archive:
        archive.add(project, "tool-1.0")
    publish("base", "3.0", ["tool"])
    with pytest.raises(InvalidOption, match=r"(?s)in line 4.*[Hh]ash mismatch"):
        lock_of(with_pip(f"tool==1.0 --hash=sha256:{'0' * 64}"))
    with pytest.raises(InvalidOption, match="none for tool"):
        lock_of(with_pip(f"base==3.0 --hash=sha256:{'0' * 64}"))
    publish("plain", "1.0")
    with pytest.raises(InvalidOption, match=r"plain 1\.0 .* --require-hashes"):
        lock_of(with_pip("--require-hashes", "plain"))
    assert not ran.exists()
    for line in "tool", f"tool==1.0 --hash=sha256:{hashlib.sha256(source.read_bytes()).hexdigest()}":
        [built] = CondaLocks().environment(source_of(with_pip(line))).built
        assert (built.name, built.version, ran.exists()) == ("tool", "1.0", True)
    for names in "other,Tool", ":all:":
        with pytest.raises(InvalidOption, match="no wheels"):
            lock_of(with_pip(f"'--only-binary={names}'", "tool>=1"))


def test_another_query_in_a_url_asks_for_a_new_lock_but_another_password_does_not():
    def decisive(password: str, version: int) -> list[str]:
        section = PipSection(Path())
        section.read([(f"tool @ https://ann:{password}@a.test/tool.zip?ref={version}", "line 4")], Path())
        return section.decisive

    assert decisive("a", 1) == decisive("b", 1) != decisive("b", 2)


def test_what_cannot_travel_is_refused_with_its_line(forge, tmp_path, capsys):
    write_project(Path("fast"), "fast", "", tag=f"py3-none-linux_{os.uname().machine}")
    for line, words in (
        ("./fast", "has compiled code"),
        ("-e ./absent", "is no folder with a pyproject"),
        (f"git+{forge.url.replace('//', '//ann:secret@')}/absent.git", "cannot be built here"),
    ):
        with pytest.raises(InvalidOption, match=f"in line 4, which {words}") as caught:
            lock_of(with_pip(line))
        assert "secret" not in str(caught.value) + capsys.readouterr().err
