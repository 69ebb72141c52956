"""A ``pip:`` section becomes wheels in the lock, and the set-up jail installs them."""

import base64
import hashlib
import platform
import stat
import subprocess
import sys
import zipfile
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from noria._core import MachineFailure
from noria.jail.conda.locks import Lock, conda_need
from noria.jail.packages import Packages
from noria.native.conda import lock_of
from noria.primitives.errors import InvalidOption
from tests.native.conda.channel import SUBDIR, Channel
from tests.native.conda.projects import forge as forge
from tests.native.conda.projects import write_environment
from tests.native.conda.pythons import SITES, add_distribution, add_python
from tests.native.jails import Bench
from tests.native.package_index import publish as publish

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def _for_this_processor(forge, publish, monkeypatch):
    pytest.importorskip("uv")
    monkeypatch.setenv("CONDA_SUBDIR", SUBDIR)


@pytest.fixture
def bench(tmp_path, forge):
    packages = Packages(tmp_path / "packages", 1 << 30, reserve_bytes=1)
    channels = {forge.name: forge.url}
    bench = Bench(tmp_path / "machine", installer=packages, reserve_bytes=1, conda_channels=channels)
    with closing(bench.machine):
        yield bench


def with_pip(*lines, conda=()):
    return write_environment(*conda, "pip:" + "".join(f"\n    - {line}" for line in lines))


def wheels_in(lock):
    return ["-".join(line[4:].split("-")[:2]) for line in lock if line.startswith("pip/")]


def line_of(wheel):
    return f"pip/{wheel.name}#{hashlib.sha256(wheel.read_bytes()).hexdigest()}"


def test_condas_package_stays_unless_the_section_wants_another_version(forge, publish, capsys, monkeypatch):
    monkeypatch.setenv("NORIA_CONDA_CHANNELS", forge.option.replace("//", "//ann:secret@"))
    add_python(forge)
    add_distribution(forge, "pyflame", "flame", "1.0", ['plots; extra == "plots"'])
    add_distribution(forge, "only-here", "geo", "3.0")
    # A conda package's name says nothing of its distributions.
    forge.add("plots")
    publish("flame", "1.0", ["drivers"])
    publish("flame", "2.0")
    publish("model", "1.0", ["flame[plots]", "geo"])
    publish("modern", "1.0", ["flame>=2"])
    publish("plots", "5.0")
    conda = "pyflame=1.0", "only-here", "plots"
    assert wheels_in(lock_of(with_pip("model", conda=conda))) == ["model-1.0", "plots-5.0"]
    assert wheels_in(lock_of(with_pip("flame==1.0", "geo", conda=conda))) == []
    assert "replaces" not in capsys.readouterr().err
    assert wheels_in(lock_of(with_pip("modern", conda=conda))) == ["flame-2.0", "modern-1.0"]
    assert "pip replaces conda's flame 1.0 with 2.0" in capsys.readouterr().err
    # Conda gives pip the option --upgrade.
    assert wheels_in(lock_of(with_pip("flame", conda=conda))) == ["flame-2.0"]


def test_markers_and_files_follow_the_locked_python_and_pips_index(forge, publish, tmp_path, monkeypatch):
    forge.add("python", "3.9.7")
    forge.add("pip", depends=["python"])
    for name in "old", "new", "other":
        publish(name, "1.0")
    with Channel(tmp_path / "server", "simple") as server:
        for name, tags in {
            "old": ["cp39-cp39-manylinux2014_{}", "cp39-cp39-manylinux_2_34_{}", "py3-none-any"],
            "other": ["py2.py3-none-any"],
        }.items():
            (server.folder / name).mkdir()
            for tag in tags:
                file = server.folder / name / f"{name}-1.0-{tag.format(platform.machine())}.whl"
                file.write_bytes((tmp_path / f"index/{name}-1.0-py3-none-any.whl").read_bytes())
            links = [line_of(file)[4:].replace("#", "#sha256=") for file in file.parent.iterdir()]
            (file.parent / "index.html").write_text("".join(f'<a href="{one}">a</a>' for one in links))
        monkeypatch.delenv("PIP_NO_INDEX")
        monkeypatch.setenv("PIP_FIND_LINKS", str(tmp_path / "absent"))
        monkeypatch.setenv("PIP_INDEX_URL", server.url)
        Path("needs").mkdir()
        Path("needs/all.txt").write_text('# Ours\n-r base.txt\nnew; python_version >= "3.10"\n')
        Path("needs/base.txt").write_text('old>=1,\\\n<2 ; python_version < "3.10"  # why\n')
        lock = lock_of(with_pip("-r needs/all.txt", "new  # [win]"))
        assert [line for line in lock if ".whl" in line] == [line_of(*server.folder.glob("old/*2014*"))]

        # A submitted script has neither a parser nor a solver.
        script = "from noria.native.conda import lock_of; print(*lock_of('env.yml'))"
        without = "import sys; sys.modules.update(yaml=None, rattler=None, uv=None)"
        shown = subprocess.check_output([sys.executable, "-c", f"{without}; {script}"], text=True)
        assert tuple(shown.split()) == lock

        Path("needs/base.txt").write_text("other\n")
        assert wheels_in(lock_of("env.yml")) == ["other-1.0"]
        Path("needs/base.txt").write_text("-r all.txt\n")
        with pytest.raises(InvalidOption, match="or one in itself"):
            lock_of("env.yml")


def test_a_package_without_a_wheel_is_refused_or_left_out_of_a_pin_file(forge, publish, tmp_path):
    lines = add_python(forge)
    publish("tool", "1.0", ["absent"])
    (tmp_path / "index/source-1.0.tar.gz").touch()
    with pytest.raises(InvalidOption, match=r"(?s)without a wheel among conda's.*line 4 \(source\)"):
        lock_of(with_pip("source"))
    urls = "".join(f"{forge.url}{line.removeprefix(forge.name)}\n" for line in lines)
    Path("pin.txt").write_text(f"@EXPLICIT\n{urls}# noria-pip: source==1.0\n# noria-pip: tool==1.0\n")
    assert wheels_in(lock_of("pin.txt")) == ["tool-1.0"]


def test_a_hash_must_be_that_of_the_wheel(forge, publish, tmp_path):
    add_python(forge)
    publish("tool", "1.0")
    line = line_of(tmp_path / "index/tool-1.0-py3-none-any.whl")
    wrong = f"# Compiled\ntool==1.0 \\\n  --hash=sha256:{'0' * 64}"
    Path("needs.txt").write_text(f"{wrong} \\\n  --hash=sha256:{line[-64:]}\n")
    assert line in lock_of(with_pip("-r needs.txt"))
    Path("needs.txt").write_text(wrong)
    with pytest.raises(InvalidOption, match=r"in line 2 of needs\.txt, but no wheel .* hashes"):
        lock_of("env.yml")


def test_constraints_apply_and_an_export_keeps_versions_that_conflict(forge, publish):
    add_python(forge)
    forge.add("ca-certificates")
    publish("tool", "1.0", ["base"])
    publish("tool", "2.0", ["base>=2"])
    publish("base", "1.0")
    publish("base", "2.0")
    Path("pins.txt").write_text("base<2\nabsent==1\n")
    assert wheels_in(lock_of(with_pip("-c pins.txt", "tool"))) == ["base-1.0", "tool-1.0"]
    pins = "tool==2.0", "base==1.0"
    assert wheels_in(lock_of(with_pip(*pins, conda=["ca-certificates=1.0"]))) == ["base-1.0", "tool-2.0"]
    with pytest.raises(InvalidOption, match=r"See line 4 \(tool\), line 5 \(base\)"):
        lock_of(with_pip(*pins))


def test_a_private_index_keeps_its_names_and_its_password(forge, publish, tmp_path, monkeypatch, capsys):
    add_python(forge)
    with Channel(tmp_path / "a", "public") as public, Channel(tmp_path / "b", "lab") as lab:
        for server, name, version in (lab, "tool", "1.0"), (public, "tool", "9.0"), (public, "base", "1.0"):
            publish(name, version, ["base"] * (name == "tool"))
            (server.folder / name).mkdir()
            [wheel] = (tmp_path / "index").iterdir()
            link = line_of(wheel.rename(server.folder / name / wheel.name))[4:].replace("#", "#sha256=")
            (server.folder / name / "index.html").write_text(f'<a href="{link}">a</a>')
        monkeypatch.delenv("PIP_NO_INDEX")
        monkeypatch.setenv("PIP_INDEX_URL", public.url)
        monkeypatch.setenv("TOKEN", "secret")
        logins = set()
        lab.on_request = lambda request: logins.add(request.headers["Authorization"])
        file = with_pip(f"--extra-index-url {lab.url.replace('//', '//ann:${TOKEN}@')}", "tool")
        assert wheels_in(lock_of(file)) == ["base-1.0", "tool-1.0"]
    assert f"Basic {base64.b64encode(b'ann:secret').decode()}" in logins
    assert "secret" not in Path(f"env.yml.{SUBDIR}.lock").read_text() + capsys.readouterr().err


def test_wheels_fit_a_free_threaded_python_and_a_chosen_glibc(forge, publish, tmp_path, monkeypatch):
    forge.add("python", "3.13.1", build="h0_0_cp313t")
    forge.add("pip", depends=["python"])
    publish("fast", "1.0")
    [plain] = (tmp_path / "index").iterdir()
    for abi, glibc in ("cp313", 34), ("cp313t", 28), ("cp313t", 34), ("cp313t", 39):
        file = f"fast-1.0-cp313-{abi}-manylinux_2_{glibc}_{platform.machine()}.whl"
        plain.with_name(file).write_bytes(plain.read_bytes())
    plain.unlink()
    monkeypatch.setenv("CONDA_OVERRIDE_GLIBC", "2.35")
    assert "cp313t-manylinux_2_34" in lock_of(with_pip("fast"))[-1]


def test_an_older_wheel_is_not_taken_silently(forge, publish, tmp_path, capsys):
    add_python(forge)
    publish("tool", "1.0")
    (tmp_path / "index/tool-2.0.tar.gz").touch()
    assert wheels_in(lock_of(with_pip("tool"))) == ["tool-1.0"]
    assert "an older one's wheel is taken" in capsys.readouterr().err


def test_a_token_in_the_path_of_an_index_is_not_shown(forge, monkeypatch):
    add_python(forge)
    monkeypatch.setenv("PIP_FIND_LINKS", f"{forge.url}/secret/wheels/")
    with pytest.raises(InvalidOption, match="cannot get its packages") as caught:
        lock_of(with_pip("tool"))
    assert "secret" not in str(caught.value)


def test_a_machine_installs_wheels_into_one_environment_only(forge, publish, bench, tmp_path):
    base = (*add_python(forge), add_distribution(forge, "pyflame", "flame", "1.0"))
    publish("flame", "2.0")
    files = {
        "tool.py": "import flame\ndef main(): print(flame.VERSION)",
        "tool.pth": f"import os; os.system('touch {tmp_path}/escaped 2>/dev/null')\n",
        "tool-1.0.data/data/share/tool.txt": "data\n",
        "tool-1.0.dist-info/entry_points.txt": "[console_scripts]\ntool = tool:main\n",
    }
    publish("tool", "1.0", ["flame>=2"], files)
    lock = lock_of(with_pip("tool", conda=["pyflame"]))
    assert conda_need(lock) == conda_need(base)
    script = f"tool; cd $CONDA_PREFIX; cat share/tool.txt; cd {SITES}; ls -d flame-* */tool.*.pyc | wc -l"
    assert bench.stdout(script, conda=lock) == "2.0\ndata\n2\n"
    assert bench.stdout("python -c 'import flame; print(flame.VERSION)'", conda=base) == "1.0\n"
    assert not (tmp_path / "escaped").exists()


def test_a_hostile_wheel_fails_with_its_reason_or_stays_in_its_prefix(forge, publish, bench, tmp_path):
    (outside := tmp_path / "outside").mkdir()
    base = (*add_python(forge), forge.add("door", links={f"{SITES}/door": str(outside)}))

    def lock_with(name, files):
        publish(name, "1.0", files=files)
        return (*base, line_of(tmp_path / f"index/{name}-1.0-py3-none-any.whl"))

    def failure(lock):
        with pytest.raises(MachineFailure) as caught:
            bench.run("true", conda=lock)
        return str(caught.value)

    assert "its pip has failed" in failure(lock_with("climber", {f"{'../' * 9}{outside}/file": "x"}))
    assert "its pip has failed" in failure(lock_with("guest", {"door/file": "x"}))
    *_, line = lock_with("honest", {})
    assert "its SHA-256 hash" in failure((*base, f"{line[:-64]}{'0' * 64}"))
    assert "very file of the conda lock" in failure((*base, line.replace("honest", "absent")))
    assert "only wheels" in failure((line,))

    lock_with("linked", {})
    with zipfile.ZipFile(tmp_path / "index/linked-1.0-py3-none-any.whl", "a") as wheel:
        link = zipfile.ZipInfo("link")
        link.external_attr = (stat.S_IFLNK | 0o777) << 16
        wheel.writestr(link, str(outside))
    lock = (*base, line_of(Path(wheel.filename)))
    assert bench.stdout(f"stat -c %F $CONDA_PREFIX/{SITES}/link", conda=lock) == "regular file\n"
    assert not list(outside.iterdir())


@pytest.mark.parametrize(
    "file", ["../a-1-py3-none-any.whl", "-r-1-py3-none-any.whl", "a-1 --pre-py3-none-any.whl", "a-1.tar.gz"]
)
def test_a_line_gives_pip_no_path_option_or_source(file):
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert([f"pip/{file}#{'0' * 64}"], Lock)
