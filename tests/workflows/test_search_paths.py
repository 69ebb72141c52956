"""A job that would find another program or module than on the user's machine fails."""

import os
import site
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from noria.workflows.jail.orders import LOOKUPS_MAX
from noria.workflows.software.programs import UserPrograms
from noria.workflows.software.unsent_modules import unsent_reason
from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, PATH, project_with, snakemake

PROGRAMS = """
    rule piped:
        output: "piped"
        shell: "(echo abc | rev || true) > {output}"
    rule probed:
        output: "probed"
        run: shell("python3 probe.py > {output}")
    rule located:
        output: "located"
        shell: "(ls $(dirname $(which fast-sum))/../share || true) > {output}"
    rule only_named:
        output: "only_named"
        shell: "echo rev > {output}"
    rule accepted:
        output: "accepted"
        shell: "seq 2 | tac > {output}"
    rule excluded:
        output: "excluded"
        shell: "(near; command -v fast-zip || echo none) > {output}"
    rule sent:
        output: "sent"
        shell: "own-copy > {output}"
"""
PROBE = "import os, shutil\nprint(os.system('fast-sum') if shutil.which('fast-sum') else 'slow')"
MODULES = """
    import sys
    sys.path.insert(0, os.path.abspath("../.."))
    wildcard_constraints: name="[^-]+"
    rule script:
        output: "script-{name}"
        script: "choose.py"
    rule block:
        output: "block-{name}"
        run:
            import choice
            Path(output[0]).write_text(choice.of(wildcards.name))
    rule shell:
        output: "shell-{name}"
        shell: "python3 -c 'import choice, sys; print(choice.of(sys.argv[1]))' {wildcards.name} > {output}"
    rule extends:
        output: "extends-{name}"
        shell: "python3 extends.py {wildcards.name} > {output}"
    rule replaces:
        output: "replaces"
        shell: "PYTHONPATH=$(dirname $(dirname $PWD)) python3 extends.py replaced > {output}"
    rule strict:
        output: "strict"
        shell: "cd ../..; python3 -sc 'import given, strict' > study/project/{output}"
    rule shared:
        output: "shared"
        run:
            import scripts.near
            Path(output[0]).write_text(scripts.near.X)
    rule enclosing:
        output: "enclosing"
        script: "within.py"
"""
CHOICE = """
import importlib
def of(name):
    try:
        return importlib.import_module(name).X
    except BaseException:
        return "fallback"
"""
MODULE_FILES = {
    "choice.py": CHOICE,
    "choose.py": "import choice\nopen(snakemake.output[0], 'w').write(choice.of(snakemake.wildcards.name))",
    "within.py": "import choice, study\nopen('enclosing', 'w').write(choice.of('study.se' + 'cond'))",
    "extends.py": "import sys\nsys.path += ['.%s/../my-lib' % '.']\nimport choice\n"
    "print(choice.of(sys.argv[1]))",
    "../../my-lib/computed.py": "X = 'computed'",
    "../../my-lib/choice.py": "X = 'hidden'",
    "../../strict.py": "",
    "../../replaced.py": "X = 'replaced'",
    "../../org/plot.py": "",
    "scripts/near.py": "X = 'near'",
    "../__init__.py": "",
    "../second/__init__.py": "X = 'second'",
    "../../plain.py": "X = 'plain'",
    "../../given.py": "X = 'given'",
    "../../package/__init__.py": "X = 'package'",
    "../../spread/part.py": "X = 'part'",
    "../../scripts/far.py": "X = 'far'",
    "../../../loose/on_path.py": "X = 'on path'",
}

STARTS = """
    rule starts:
        input: "lib/sitecustomize.py"
        output: "seen"
        shell:
            "exec > {output}; cat $(dirname $(which tool))/adapters || true;"
            "own() {{ echo exported; }}; export -f own; rev;"
            "PYTHONPATH=${{PYTHONPATH:-}}:lib python3 divide.py"
"""
START_FILES = {
    "bin/tool": "",
    "bin/sh": '#!/bin/sh\nexec /bin/sh "$@"',
    "bin/adapters": "adapter\n",
    "bin/rev": "#!/bin/bash\nown || true",
    "lib/sitecustomize.py": "import decimal\ndecimal.getcontext().prec = 3",
    "divide.py": "import contextlib, decimal\nprint(decimal.Decimal(1) / 3)\n"
    "with contextlib.suppress(ImportError): import forgotten",
    f"../home/.local/lib/python3.{sys.version_info.minor}/site-packages/forgotten.py": "print('imported')",
}


def _programs(*paths: Path) -> None:
    for path in paths:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("#!/bin/sh\necho own\n")
        path.chmod(0o755)


def test_a_rule_that_starts_one_of_the_users_programs_fails(tmp_path):
    require_jail()
    folder = project_with(tmp_path, PROGRAMS, {"probe.py": PROBE})
    own = tmp_path / "own $tools"
    _programs(*(own / name for name in ("rev", "fast-sum", "tac", "own-copy")))
    _programs(folder / "bin/near", folder / "bin/fast-zip")
    (folder / "bin/fast-zip").write_bytes(bytes(1 << 20))
    options = f"--noria-without={own}/tac,bin/fast-zip", f"--noria-files={own}/own-copy,bin/near"
    rules = "piped", "probed", "located", "only_named", "accepted", "sent", "excluded"
    done = snakemake(folder, *rules, *IN_JAIL, *options, "--keep-going", PATH=f"{own}:{folder}/bin:{PATH}")
    assert f"piped failed on Noria: it starts your '{own}/rev'" in done.stdout, done.stdout
    assert f"probed failed on Noria: it starts your '{own}/fast-sum'" in done.stdout
    assert f"located failed on Noria: it starts your '{own}/fast-sum', or looks for that" in done.stdout
    assert [(folder / name).read_text() for name in rules[3:]] == ["rev\n", "2\n1\n", "own\n", "own\nnone\n"]


def test_only_a_program_that_hides_the_environments_own_precedes_that(tmp_path, monkeypatch):
    first, prefix = tmp_path / "first", tmp_path / "env"
    _programs(first / "both", first / "bash", prefix / "bin/both", prefix / "bin/tool")
    (first / "ls").symlink_to("/bin/ls")
    (first / "notes").touch()
    monkeypatch.setenv("PATH", f"{first}:{prefix}/bin:{os.defpath}")
    monkeypatch.setenv("CONDA_PREFIX", str(prefix))
    monkeypatch.chdir(tmp_path)
    own = UserPrograms([], has_chosen=False)
    in_prefix = [
        (str(first), ["both"], "precedes", ["bash", "ls"]),
        (f"{prefix}/bin", ["tool"], "yields", ["both"]),
    ]
    assert own.of_job(prefix, is_stated=False) == in_prefix
    assert own.of_job(None, is_stated=True) == [(str(first), ["both"], "yields", ["bash", "ls"])]
    assert UserPrograms([f"../{tmp_path.name}/first"], has_chosen=True).of_job(None, is_stated=False) == []


def test_the_python_and_the_tools_of_another_environment_are_the_users_own(tmp_path, monkeypatch):
    venv, links = tmp_path / "venv/bin", tmp_path / "user/bin"
    _programs(venv / "tool", links / "installed")
    (venv.parent / "pyvenv.cfg").touch()
    (venv / "python").symlink_to(sys.executable)
    (links / "tool").symlink_to(venv / "tool")
    monkeypatch.setenv("PATH", f"{links}:{venv}")
    monkeypatch.setattr(site, "ENABLE_USER_SITE", True)
    monkeypatch.setattr(site, "USER_BASE", str(links.parent))
    assert sorted(UserPrograms([], has_chosen=False).of_job(None, is_stated=False)) == [
        (str(links), ["installed"], "yields", ["tool"]),
        (str(links), ["tool"], "precedes", ["installed"]),
        (str(venv), ["python"], "precedes", ["tool"]),
    ]


@pytest.mark.long
def test_a_computed_import_of_an_unsent_module_has_no_fallback(tmp_path):
    require_jail()
    top = tmp_path / "repository"
    folder = project_with(top / "study", MODULES, MODULE_FILES)
    subprocess.run("git init -q && git add study/project", shell=True, cwd=top, check=True, timeout=60)
    unsent = {
        "script-plain": top / "plain.py",
        "block-package": top / "package",
        "script-spread.part": top / "spread",
        "extends-computed": top / "my-lib/computed.py",
        "replaces": top / "replaced.py",
        "strict": top / "strict.py",
        "block-scripts.far": top / "scripts/far.py",
        "shell-on_path": tmp_path / "loose/on_path.py",
    }
    results = {"block-given": "given", "script-absent": "fallback", "shared": "near"}
    results["extends-absent"] = "fallback\n"
    options = *IN_JAIL, "--keep-going", "--noria-files=../../given.py"
    # The home folder gets no fence, which would notice most of these first.
    variables = {"HOME": str(top), "PYTHONPATH": f"{tmp_path}/loose"}
    done = snakemake(folder, *unsent, *results, "enclosing", *options, **variables)
    assert f"failed on Noria: it reads '{top}/study/second/__init__.py'" in done.stdout, done.stdout
    for name, path in unsent.items():
        assert f"failed on Noria: it imports '{path}'" in done.stdout, done.stdout
        assert not (folder / name).exists()
    assert {name: (folder / name).read_text() for name in results} == results


def test_a_miners_lookups_are_bounded_and_find_only_modules(tmp_path):
    project_with(tmp_path, "", {"a.py": "", "data/a.csv": "", "spread/deep/b.py": ""})
    with zipfile.ZipFile(tmp_path / "project/old.zip", "w") as archive:
        archive.writestr("c.py", "")
    assert "old.zip'" in unsent_reason([f"{tmp_path}/project/old.zip/c/"], [])
    odd = ["", "/", "./", f"{tmp_path}/project/old.zip/d", f"{tmp_path}/project/a.py/e"]
    odd += ["\0", "x" * 300, "x/" * 5000, f"{tmp_path}/project/data/", f"{tmp_path}/project/spread"]
    assert not unsent_reason(odd, [])
    lookups = [f"{tmp_path}/project/a", f"{tmp_path}/project/spread/"]
    assert f"'{tmp_path}/project/a.py', '{tmp_path}/project/spread'," in unsent_reason(lookups, [])
    assert not unsent_reason(lookups, [f"{tmp_path}/project"])
    assert "shorten" in unsent_reason([""] * (LOOKUPS_MAX + 1), [])


def test_sent_programs_and_the_start_of_python_are_as_on_this_machine(tmp_path):
    require_jail()
    results = []
    for words in ["--cores", "1"], [*IN_JAIL, "--noria-files=bin"]:
        folder = project_with(tmp_path, STARTS, START_FILES)
        for name in "tool", "rev", "sh":
            (folder / "bin" / name).chmod(0o755)
        done = snakemake(folder, *words, PATH=f"{folder}/bin:{PATH}", HOME=f"{tmp_path}/home")
        assert done.returncode == 0, done.stdout
        results.append((folder / "seen").read_text())
        (folder / "seen").unlink()
    assert results[1] == results[0]
    assert results[1].startswith("adapter\nexported\n0.333\n")
