"""Everyday commands and library calls that look at files, and the project in which they run."""

import contextlib
import os
import shutil
import sqlite3
import tarfile
from pathlib import Path

FILES = {
    "data/sub/run.log": "started\nfailed\n",
    "data/b.csv": "3,4\n",
    "data/a.csv": "1,2\n",
    "data/key": "secret\n",
    "work/target.txt": "stale\n",
    "work/source.txt": "fresh\n",
    "work/Makefile": "target.txt: source.txt\n\tcp source.txt target.txt\n",
    "work/words.txt": "pear\napple\n",
    "work/tool.sh": "#!/bin/sh\necho tool\n",
    "work/old/deep/1.txt": "1",
    "../store/c.csv": "5,6\n",
}
"""The oldest comes first, so the times do not follow the order of the names."""


def copy_tree():
    shutil.copytree("data", "out/copy")
    with Path("out/copy/a.csv").open("a") as table:
        table.write("9\n")


def walk():
    paths = [Path(top, name) for top, _, names in os.walk("data") for name in names]
    return sorted((str(path), path.is_symlink(), path.lstat().st_size) for path in paths)


def resolve():
    return str(Path("data/a.csv").resolve())


def resolve_inside():
    return str(Path("data/a.csv").resolve().relative_to(Path.cwd()))


def write_abspath():
    Path("out/list.txt").write_text(str(Path("data/a.csv").absolute()))


def archive():
    shutil.make_archive("out/data", "tar", ".", "data")
    with tarfile.open("out/data.tar") as packed:
        members = sorted((one.name, one.isfile(), one.size) for one in packed)
    Path("out/data.tar").unlink()
    return members


def database():
    with contextlib.closing(sqlite3.connect("work/rows.db")) as rows:
        rows.execute("insert into t values (2)")
        rows.commit()
        return rows.execute("select sum(n) from t").fetchone()[0]


def newest():
    return [path.name for path in sorted(Path("data").iterdir(), key=os.path.getmtime)]


def remove_tree():
    shutil.rmtree("work/old")


COMMANDS = {
    "find": "find data -type f | sort",
    "find large": "find large -type f -size +1M | sort",
    "grep -r": "grep -r failed data large | sort",
    "tar": "tar cf /tmp/$$.tar data && mkdir out/x && tar xf /tmp/$$.tar -C out/x; rm /tmp/$$.tar",
    "tar large": "tar cf - large | wc -c",
    "zip": "zip -qry /tmp/$$.zip data && unzip -p /tmp/$$.zip data/a.csv; rm /tmp/$$.zip",
    "cp -r": "cp -r data out/copy && echo 9 >> out/copy/a.csv",
    "rsync": "rsync -a data/ out/mirror/",
    "du": "du -b data/a.csv large/big.bin",
    "make": "make -s -C work && cat work/target.txt",
    "ls -t": "ls -t data/*.csv",
    "gzip -k": "gzip -nk data/a.csv && mv data/a.csv.gz out/",
    "gzip -k large": "gzip -1nk large/big.bin && mv large/big.bin.gz out/",
    "gzip": "gzip -n work/words.txt",
    "sort -o": "sort -o work/words.txt work/words.txt",
    "sed -i": "sed -i s/echo/printf/ work/tool.sh",
    "mv": "mv work/words.txt out/",
    "rm": "rm work/words.txt",
    "chmod +x": "echo 'echo hi' > out/new.sh; chmod +x out/new.sh work/words.txt",
    "test -x": "find data work -perm /011 ! -type d | sort; work/tool.sh",
    "mkdir": "mkdir -p out/a/b",
    "realpath": "realpath data/a.csv",
    "hidden file": "echo 1 > out/.done",
    "cp -p": "cp -p data/a.csv out/kept.csv && cp -p data/key out/",
    "touch -d": "touch -d 2020-01-01 work/words.txt out/new",
    "touch": "touch work/source.txt && sleep 0.02 && touch work/Makefile",
    "index": "echo 1 > out/z.bam && sleep 0.02 && echo 2 > out/b.bai",
    "chmod 600": "chmod 600 work/words.txt; echo 1 > out/a; chmod 640 out/a; umask 077; echo 2 > out/b",
    "ln -s folder": "mkdir out/run && echo 1 > out/run/a && ln -s run out/latest",
    "ln -s nothing": "ln -s none out/dangling",
    "find ../store": "find ../store -type f",
}
FUNCTIONS = copy_tree, walk, resolve, resolve_inside, write_abspath, archive, database, newest, remove_tree
CASES = COMMANDS | {function.__name__: function for function in FUNCTIONS}
ORDERED = {"touch": ("work/source.txt", "work/Makefile"), "index": ("out/z.bam", "out/b.bai")}
"""The files whose order of times is compared. In other cases it depends on the clock's ticks."""
PROGRAMS = {"zip": ("zip", "unzip"), "rsync": ("rsync",), "make": ("make",)}
"""What the cases need beyond a minimal system."""
