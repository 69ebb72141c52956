"""A package that no index can give a miner travels as files of the job."""

import json
import os
import platform
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
import snakemake.api as _  # noqa: F401 - Snakemake allows its imports only in this order

from noria.workflows.errors import RuleRefused
from noria.workflows.software import carried
from noria.workflows.software.carried import pack, packages_in
from noria.workflows.software.packages import imported_packages
from tests.native.conda.channel import SUBDIR
from tests.native.conda.projects import forge as forge
from tests.native.conda.pythons import SITES, add_distribution
from tests.native.jails import require_jail
from tests.native.package_index import files_of
from tests.native.package_index import publish as publish
from tests.workflows.running import IN_JAIL, project_with, snakemake

CODE = """\
from importlib.metadata import version
from pathlib import Path
TEXT = version(__name__) + Path(__file__).with_name("data.txt").read_text()
"""
LONG_SHEBANG = "#!/bin/sh\n'''exec' \"/absent place/python\" \"$0\" \"$@\"\n' '''\n"
HOOK = """\
import sys
from importlib.util import spec_from_file_location
MAPPING = {!r}
class Finder:
    def find_spec(name, *_):
        return spec_from_file_location(name, MAPPING[name] + "/__init__.py") if name in MAPPING else None
sys.meta_path.append(Finder)
"""
PAPERMILL = """\
#!/absent/python
import json, sys
cells = json.load(open(sys.argv[-2]))["cells"]
exec("\\n".join("".join(cell["source"]) for cell in cells))
"""
ALL = "import built, flat, nested; text = built.TEXT + flat.TEXT + nested.TEXT"
TEXTS = "1.0built1.0flat1.0nested"
WRITES = f"{ALL}; open(snakemake.output[0], 'w').write(text)"
CELL = {
    "cell_type": "code",
    "id": "a",
    "metadata": {},
    "execution_count": None,
    "outputs": [],
    "source": WRITES,
}
NOTEBOOK = {
    "cells": [CELL],
    "metadata": {"language_info": {"name": "python"}},
    "nbformat": 4,
    "nbformat_minor": 5,
}
BESIDE = f"""
    rule program:
        output: "program"
        shell: "(built; flat; nested) > {{output}}"
    rule script:
        output: "script"
        script: "write.py"
    rule notebook:
        output: "notebook"
        notebook: "write.py.ipynb"
    rule block:
        output: "block"
        run:
            {ALL}
            open(output[0], "w").write(text)
"""
IN_CONDA = """
    from noria.workflows.software.reruns import MinersEnvironment
    onstart:
        print("place:", MinersEnvironment(workflow, env_file=os.path.abspath("env.yml")).address)
    rule program:
        output: "program"
        conda: "env.yml"
        shell: "(built; flat; nested) > {output}"
"""


def write(folder: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def install(
    prefix: Path, name: str, files: dict[str, str], *, editable: Path | None = None, requires=()
) -> None:
    info = f"{name}-1.0.dist-info"
    own = {
        f"../../../bin/{name}": f"{LONG_SHEBANG}import {name}; print({name}.TEXT, end='')",
        f"{info}/entry_points.txt": f"[console_scripts]\n{name} = {name}:main\n",
        f"{info}/INSTALLER": "pip",
    }
    if editable:
        own[f"{info}/direct_url.json"] = json.dumps(
            {"url": editable.as_uri(), "dir_info": {"editable": True}}
        )
    (prefix / SITES).mkdir(parents=True, exist_ok=True)
    write(prefix / SITES, files_of(name, "1.0", requires, own | files))


def install_three(prefix: Path, project: Path, far: Path, more: dict[str, str] | None = None) -> None:
    """Install from a source archive, with an import hook from `far` away, and from the project's ``src``."""
    install(prefix, "built", {"built/__init__.py": CODE, "built/data.txt": "built", **(more or {})})
    write(far, {"flat/__init__.py": CODE, "flat/data.txt": "flat"})
    hook = {
        "__editable___flat.py": HOOK.format({"flat": f"{far}/flat"}),
        "flat.pth": "import __editable___flat",
    }
    install(prefix, "flat", hook, editable=far)
    write(project, {"src/nested/__init__.py": CODE, "src/nested/data.txt": "nested"})
    install(prefix, "nested", {"nested.pth": f"{project}/src\n"}, editable=project)


def test_every_kind_of_rule_gets_the_packages_beside_snakemake(tmp_path):
    require_jail()
    folder = project_with(tmp_path, BESIDE, {"write.py": WRITES, "write.py.ipynb": json.dumps(NOTEBOOK)})
    more = {"built-1.0.dist-info/uv_build.json": "{}", "../../../bin/papermill": PAPERMILL}
    install_three(tmp_path / "env", folder, tmp_path / "far", more)
    kinds = "program", "script", "notebook", "block"
    done = snakemake(folder, *kinds, *IN_JAIL, PYTHONPATH=str(tmp_path / "env" / SITES))
    assert done.returncode == 0, done.stdout
    assert [(folder / kind).read_text() for kind in kinds] == [TEXTS] * len(kinds)
    assert done.stdout.count("no index gives miners your built, flat, nested, so") == 1
    assert "runs again" not in done.stdout


@pytest.mark.long
@pytest.mark.parametrize("lines", ["built, -e .", pytest.param("built", marks=pytest.mark.soak)])
def test_a_refused_environment_runs_once_it_is_created(lines, tmp_path, forge, publish):
    require_jail()
    pytest.importorskip("uv")
    folder = project_with(tmp_path, IN_CONDA, {"env.yml": f"dependencies:\n- python\n- pip: [{lines}]\n"})
    program = Path(sys.executable).resolve()
    # Like conda's Python, this one reads the user base.
    settings = {"pyvenv.cfg": f"home = {program.parent}\ninclude-system-site-packages = true\n"}
    python = forge.add(
        "python", platform.python_version(), files=settings, links={"bin/python": str(program)}
    )
    forge.add("pip")
    replaced = add_distribution(forge, "flat", "flat", "1.0")
    words = [*IN_JAIL, "--sdm", "conda", "--conda-prefix", str(tmp_path / "envs")]
    refused = snakemake(folder, *words).stdout
    assert f"`snakemake --sdm conda --conda-create-envs-only --conda-prefix {tmp_path}/envs`" in refused
    prefix = Path(refused.partition("place: ")[2].split()[0])
    for index, line in enumerate((python, replaced)):
        path, sha256 = line.removeprefix(forge.name).split("#")
        write(prefix, {f"conda-meta/{index}.json": json.dumps({"url": forge.url + path, "sha256": sha256})})
    # This is where pip clones a repository for -e, and the folder of environments is often hidden.
    install_three(prefix, folder, tmp_path / ".envs/src/flat")
    prefix.with_suffix(".env_setup_done").touch()
    done = snakemake(folder, *words)
    assert done.returncode == 0, done.stdout
    assert (folder / "program").read_text() == TEXTS
    assert done.stdout.count("no index gives miners your built, flat, nested, so") == 1


def test_miners_install_what_a_carried_package_requires_or_imports(tmp_path, monkeypatch):
    write(
        tmp_path,
        {"src/nested/__init__.py": "import iniconfig, noria", "src/nested/tests/a.py": "import pytest"},
    )
    needs = ["pluggy", "built", "absent", 'yaml; extra == "more"']
    install(tmp_path, "nested", {"nested.pth": f"{tmp_path}/src\n"}, editable=tmp_path, requires=needs)
    for name in "built", "unused":
        install(tmp_path, name, {f"{name}.py": "", f"{name}-1.0.dist-info/direct_url.json": "{}"})
    monkeypatch.syspath_prepend(tmp_path / SITES)
    found = imported_packages(SimpleNamespace(rules=[], is_local=bool), ["nested"])
    assert found.installed == ["iniconfig", "pluggy"]
    assert [one.name for one in found.carried] == ["built", "nested"]
    pinned = imported_packages(SimpleNamespace(rules=[], is_local=bool), ["nested", "built==1.0"])
    assert [one.name for one in pinned.carried] == ["nested"]


def test_the_imports_of_a_projects_main_module_count(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write(tmp_path, {"steps/count/__main__.py": "import iniconfig", "steps/other.py": "import pluggy"})
    rule = SimpleNamespace(norun=False, shellcmd="python -m steps.count", input=[], params=[])
    workflow = SimpleNamespace(
        rules=[rule],
        is_local=lambda rule: False,
        dag=SimpleNamespace(jobs=[]),
        deployment_settings=SimpleNamespace(deployment_method=()),
        executor_settings=SimpleNamespace(conda=None),
    )
    assert imported_packages(workflow).installed == ["iniconfig"]


def test_a_changed_package_gets_another_folder_and_an_unfit_one_is_refused(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    install(tmp_path, "built", {"built/fast.so": "old"})
    install(tmp_path, "noria", {})
    install(tmp_path, "~uilt", {})
    [package] = packages_in(tmp_path / SITES)

    def folder(subdir=SUBDIR):
        return pack([package], subdir, is_user_base=True).folder

    with pytest.raises(RuleRefused, match="built, and your copy is not compiled for linux-other"):
        folder("linux-other")
    if sys.platform == "linux":
        first = folder()
        assert folder() == first
        write(tmp_path / SITES, {"built/fast.so": "new"})
        assert (folder() / SITES / "built/fast.so").read_text() == "new"
        monkeypatch.setattr(carried, "CARRIED_FILES_MAX", 2)
        with pytest.raises(RuleRefused, match="may have only 2 files"):
            folder()


def test_a_package_of_setup_py_develop_sends_its_modules_but_not_its_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    names = "old/__init__.py", "old.egg-info/PKG-INFO", "data/large.csv", "setup.py"
    write(tmp_path / "own", dict.fromkeys(names, ""))
    write(tmp_path / SITES, {"old.egg-link": f"{tmp_path}/own\n."})
    packed = pack(packages_in(tmp_path / SITES), SUBDIR, is_user_base=True)
    assert packed.sources == (tmp_path / "own/old",)
    assert {"old.pth", "old.egg-info"} <= set(os.listdir(packed.folder / SITES))  # noqa: PTH208
