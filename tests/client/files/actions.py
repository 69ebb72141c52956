"""What a generated call may do to a file and its folder. It runs in a process pool and on both tiers."""

import os
import shutil
import uuid
from pathlib import Path

OVERWRITING = ["write", "replace", "copy"]
OPENING = {"append": "a", "equal row": "a", "header": "a", "restart": "a", "create": "x", "patch": "r+"}
OTHERS = ["skip", "extend", "count", "remove", "rename", "clear", "tree", "folder", "zip", "sqlite", "uuid"]
ACTIONS = [*OVERWRITING, *OPENING, *OTHERS, "shared", "fail"]


def perform(folder, steps):
    for action, name, text in steps:
        path = Path(folder, name)
        if action in OVERWRITING:
            overwrite(action, path, text)
        elif action in OPENING:
            add(action, path, text)
        elif action == "fail":
            raise ValueError(text)
        else:
            depend(action, path, text)
            rearrange(action, path)


def overwrite(action, path, text):
    first = path if action == "write" else path.with_suffix(f".{action}")
    first.write_text(text)
    if action != "write":
        (os.replace if action == "replace" else shutil.copy)(first, path)


def add(action, path, text):
    if action == "header" and not path.exists():
        text = f"header {text}"
    if action == "restart" and path.exists():
        path.unlink()
    with path.open(OPENING[action]) as file:
        file.write("row" if action == "equal row" else text)


def depend(action, path, text):
    if action == "skip" and not path.exists():
        path.write_text(text)
    elif action == "extend":
        path.write_text((path.read_text() if path.exists() else "") + text)
    elif action == "count":
        path.with_name("count").write_text(str(len(list(path.parent.iterdir()))))
    elif action == "shared":
        add("append", path.parents[1] / "shared", text)
    elif action == "uuid":
        path.with_name(f"{uuid.uuid4().hex}.drawn").write_text("drawn")
    elif action == "zip":
        import zipfile

        with zipfile.ZipFile(path.with_suffix(".zip"), "a") as archive:
            archive.writestr(zipfile.ZipInfo(str(len(archive.filelist))), text)
    elif action == "sqlite":
        import sqlite3

        database = sqlite3.connect(path.with_suffix(".db"))
        database.executescript(f"create table if not exists rows(text); insert into rows values ('{text}')")
        database.close()


def rearrange(action, path):
    if action == "remove":
        path.unlink(missing_ok=True)
    elif action == "rename" and path.exists():
        path.rename(path.with_suffix(".done"))
    elif action == "clear":
        for each in list(path.parent.glob("[ab]")):
            each.unlink()
    elif action == "tree":
        shutil.rmtree(path.parent)
        path.parent.mkdir()
    elif action == "folder":
        path.with_name("empty").mkdir(exist_ok=True)
