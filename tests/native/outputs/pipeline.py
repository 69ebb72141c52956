"""Runs the same shell lines through ``outputs=`` and in a plain folder, as a workflow's rules."""

import os
import shutil
import subprocess
from pathlib import Path

SETUP = "mkdir data; echo a > data/a.txt; printf '#!/bin/sh\\necho ran\\n' > data/run; chmod +x data/run"
STORE = "res/x.zarr"
RULES = [
    (["data/a.txt"], ["res/deep/b.txt"], "cp data/a.txt res/deep/b.txt"),
    (["data/a.txt"], ["gen.py", ".done", "tmp/t.so"], "cp data/a.txt gen.py; touch .done tmp/t.so"),
    (["tmp/t.so"], ["tmp/u", "dev/"], "mkdir dev; cp tmp/t.so dev; ln -s t.so tmp/u"),
    (["dev", "tmp/u"], ["tmp/v/"], "cat dev/t.so tmp/u; ln -sr dev tmp/v"),
    (["data"], ["res/1", "res/2"], "cp data/a.txt res/1; chmod u+x res/1; cp data/run res/2"),
    (["res/2"], ["res/3", "res/key"], "res/2 > res/3; (umask 077; echo k > res/key)"),
    (
        [],
        [f"{STORE}/"],
        f"mkdir {STORE}; cd {STORE}; mkdir -p e/f .h; echo 1 > .zarray; touch .h/m.py old; ln -s .h/m.py m",
    ),
    ([f"whole://{STORE}", "whole://.done"], ["res/n"], f"cat {STORE}/.zarray .done {STORE}/.h/* > res/n"),
    ([], [f"{STORE}/", "res/none/"], f"mkdir {STORE} res/none; echo 2 > {STORE}/.zarray"),
    (["data"], ["res/l", "res/d/"], "ln -sr data/a.txt res/l; ln -sr data res/d"),
    (["res/l", "res/d"], ["res/4"], "cat res/l res/d/a.txt > res/4"),
    (["data"], ["res/all/", "res/5"], "mkdir res/all; echo 5 > res/5; ln -sr data/* res/5 res/all"),
    (["whole://res/all"], ["res/6"], "cat res/all/* > res/6"),
    ([], ["res/l", "res/d/", "res/5/../5"], "echo file > res/l; mkdir res/d; touch res/d/x; ln -s l res/5"),
]


def state(top):
    """Return each link's target, and the permissions and content of all else."""
    return {
        str(path.relative_to(top)): str(path.readlink())
        if path.is_symlink()
        else (
            path.stat().st_mode & 0o177 if path.name == "key" else path.stat().st_mode & 0o100,
            path.is_file() and path.read_text(),
        )
        for path in top.rglob("*")
    }


def compare(executor, plain):
    plain.mkdir()
    for folder in (plain, Path.cwd()):
        subprocess.run(["sh", "-ec", SETUP], cwd=folder, check=True)
    for files, outputs, text in RULES:
        for path in (Path(os.path.normpath(plain / name)) for name in outputs):
            shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink(missing_ok=True)
            path.parent.mkdir(parents=True, exist_ok=True)
        subprocess.run(["sh", "-ec", text], cwd=plain, check=True)
        executor.options(files=files, outputs=outputs).submit_command(["sh", "-ec", text]).result(120)
        assert state(Path.cwd()) == state(plain), text
