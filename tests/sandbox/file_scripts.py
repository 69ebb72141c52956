"""Functions that use files below the working folder, and answer the same natively and in a unit."""
# ruff: noqa: PTH102, PTH103, PTH105, PTH107, PTH110, PTH113, PTH116, PTH121, PTH123, PTH204, PTH207, PTH208


def open_modes():
    import os

    seen = []
    for mode in ("r", "r+", "w", "w+", "a", "a+", "x", "x+"):
        for name in (f"new {mode}", "data/é f.txt", "data", "missing/a", "data/é f.txt/a"):
            try:
                with open(name, mode + "b", buffering=0) as file:
                    seen.append(file.tell())
                    for action in (
                        lambda fd: os.write(fd, b"abc"),
                        lambda fd: os.lseek(fd, 1, os.SEEK_SET),
                        lambda fd: os.read(fd, 99),
                        lambda fd: os.pwrite(fd, b"hole", 20),
                        lambda fd: os.pread(fd, 99, 2),
                        lambda fd: os.ftruncate(fd, 22),
                        lambda fd: os.fsync(fd),
                        lambda fd: os.fstat(fd).st_size,
                    ):
                        seen.append(attempt(action, file.fileno()))
            except OSError as error:
                seen.append((mode, name, type(error).__name__))
    return seen


def attempt(action, *arguments):
    """Return the answer, or the name of the error number."""
    import errno

    try:
        return action(*arguments)
    except OSError as error:
        return errno.errorcode[error.errno]


def renames_and_removals():
    import os

    os.makedirs("a/b/c")
    with open("data/é f.txt") as file:
        os.remove("data/é f.txt")
        seen = [file.read(), os.fstat(file.fileno()).st_nlink]
    steps = [
        *((os.rename, *pair) for pair in [("a", "a/b/d"), ("a", "data"), ("data/big.bin", "a"), ("x", "y")]),
        (os.replace, "a", "empty"),
        (os.replace, "data/big.bin", "one.txt"),
        (os.rmdir, "empty"),
        (os.rmdir, "one.txt"),
        (os.remove, "empty"),
        (os.mkdir, "one.txt"),
        (os.removedirs, "empty/b/c"),
        (os.truncate, "one.txt", 5000),
        (os.readlink, "one.txt"),
    ]
    return seen, [attempt(*step) for step in steps], sorted(os.listdir())


def many_files():
    import os
    import shutil

    os.mkdir("many")
    for number in range(600):
        with open(f"many/a rather long name {number}", "w") as file:
            file.write(str(number))
    removed = 0
    for entry in os.scandir("many"):
        if not entry.name.endswith("00"):
            os.remove(entry)
            removed += 1
    shutil.rmtree("data")
    return removed, sorted((top, sorted(inner), sorted(files)) for top, inner, files in os.walk("."))


def copies():
    import filecmp
    import os
    import shutil

    shutil.copytree("data", "copy")
    shutil.copy2("one.txt", "copy")
    shutil.copy("two.txt", "three.txt")
    shutil.move("copy", "empty")
    shutil.unpack_archive(shutil.make_archive("/tmp/" + os.urandom(9).hex(), "zip", "data"), "unpacked")
    return (
        os.path.getmtime("one.txt") == os.path.getmtime("empty/copy/one.txt"),
        filecmp.cmp("one.txt", "two.txt"),
        filecmp.cmp("two.txt", "three.txt"),
        os.path.samefile("one.txt", "data/../one.txt"),
        os.path.samefile("one.txt", "two.txt"),
    )


def links():
    import os
    import shutil
    import tarfile
    from pathlib import Path

    top = Path.cwd()
    for name, target in {
        "data/soft": "é f.txt",
        "data/gone": "missing",
        "loop": "loop",
        "empty/in": "../data",
    }.items():
        Path(name).symlink_to(target)
    Path("absolute").symlink_to(top / "two.txt")
    os.link("data/é f.txt", "data/hard")
    Path("empty/in/soft").write_text("through both")
    shutil.copytree("data", "copy", symlinks=True)
    with tarfile.open("a.tar", "w") as archive:
        archive.add("data")
    with tarfile.open("a.tar") as archive:
        archive.extractall("out", filter="data")
    os.remove("a.tar")
    seen = [
        sorted((entry.name, entry.is_symlink(), os.lstat(entry).st_nlink) for entry in os.scandir(folder))
        for folder in ("data", "copy", "out/data")
    ]
    seen += [
        str(Path(name).resolve().relative_to(top)) for name in ("empty/in/soft", "out/data/gone", "absolute")
    ]
    seen += [
        attempt(os.stat, "loop"),
        attempt(os.link, "data", "x"),
        attempt(os.open, "absolute", os.O_NOFOLLOW | os.O_RDONLY),
    ]
    os.chdir("empty/in/..")
    return seen, Path.cwd() == top, os.path.samefile("out/data/soft", "out/data/hard")


def times():
    import linecache
    import os
    from pathlib import Path

    first = linecache.getline("one.txt", 1)
    Path("one.txt").write_text("uno")
    linecache.checkcache()
    os.utime("two.txt", (1_000_000, 2_000_000))
    before = os.stat("two.txt")
    Path("two.txt").touch()
    Path("touched").touch()
    return first, linecache.getline("one.txt", 1), before[7:9], os.stat("two.txt").st_mtime > before.st_mtime


def temporary_files():
    import os
    import shutil
    import tempfile

    with tempfile.TemporaryFile() as nameless, tempfile.SpooledTemporaryFile(10) as spooled:
        for file in (nameless, spooled):
            file.write(b"x" * 100_000)
            file.seek(99_990)
        seen = [nameless.read(), spooled.read()]
    with tempfile.TemporaryDirectory() as folder:
        with tempfile.NamedTemporaryFile("w", dir=folder, delete=False) as file:
            file.write("kept")
        shutil.copyfile(file.name, folder + "/left")
        shutil.move(file.name, "kept.txt")
    with tempfile.NamedTemporaryFile("w", dir=".", delete=False) as file:
        file.write("atomic")
    os.replace(file.name, "one.txt")
    return seen, os.path.exists(folder)


def working_folder():
    import glob
    import os
    from pathlib import Path

    top = Path.cwd()
    os.chdir("data")
    Path("ü ß.txt").write_text("größe")
    seen = [str(Path.cwd().relative_to(top)), Path("../one.txt").read_text(), attempt(os.chdir, "big.bin")]
    os.chdir("..")
    seen += [os.access("one.txt", os.R_OK | os.W_OK), os.access("missing", os.F_OK)]
    seen.append(str(Path("data/../one.txt").resolve().relative_to(top)))
    return seen, sorted(glob.glob("**", recursive=True))


def devices():
    import contextlib
    import os

    with open(os.devnull, "w") as null, contextlib.redirect_stdout(null):
        print("x" * 100_000)
        seen = [null.isatty(), os.path.exists(os.devnull), os.path.isfile(os.devnull)]
    with open(os.devnull) as null, open("/dev/zero", "rb") as zero, open("/dev/urandom", "rb") as random:
        return seen, null.read(), zero.read(5), random.read(16) != random.read(16)


def database():
    import os
    import sqlite3

    with sqlite3.connect("new.db") as connection:
        connection.execute("create table t (a, b)")
        connection.executemany("insert into t values (?, ?)", ((n, "x" * 200) for n in range(3000)))
    connection.execute("delete from t")
    connection.rollback()
    with connection:
        connection.execute("delete from t where a % 3")
    connection.execute("vacuum")
    other = sqlite3.connect("new.db")
    seen = (
        other.execute("select count(*), sum(a) from t").fetchall(),
        other.execute("pragma integrity_check").fetchall(),
    )
    other.close()
    connection.close()
    os.remove("new.db")
    return seen, sorted(os.listdir())


def archives_and_logs():
    import gzip
    import logging.handlers
    import os
    import tarfile

    with gzip.open("a.gz", "wt") as file:
        file.write("packed")
    with tarfile.open("a.tar", "w") as archive:
        archive.add("data")
    with tarfile.open("a.tar") as archive:
        archive.extractall("out", filter="data")
    handler = logging.handlers.RotatingFileHandler("run.log", maxBytes=20, backupCount=2)
    for number in range(9):
        handler.emit(logging.makeLogRecord({"msg": f"line {number}"}))
    handler.close()
    with gzip.open("a.gz", "rt") as file:
        seen = file.read()
    os.remove("a.gz")
    os.remove("a.tar")
    return seen


def tables_and_arrays():
    import os

    import joblib
    import numpy as np
    import pandas as pd

    pd.DataFrame({"a": [1, 2], "é": ["x", "y"]}).to_csv("data/table.csv", index=False)
    np.save("array.npy", np.arange(5.0))
    np.arange(3.0).tofile("raw.bin")
    np.savez("empty/arrays.npz", a=np.ones(2))
    joblib.dump({"w": np.ones(3)}, "empty/model.joblib")
    with np.load("empty/arrays.npz") as arrays:
        seen = [arrays["a"].tolist(), joblib.load("empty/model.joblib")["w"].tolist()]
    for name in os.listdir("empty"):
        os.remove(f"empty/{name}")
    return (
        seen,
        pd.read_csv("data/table.csv").to_dict(),
        np.load("array.npy").tolist(),
        np.fromfile("raw.bin").tolist(),
    )


def cached_function():
    import os
    import shutil

    import joblib

    cached = joblib.Memory("cache", verbose=0).cache(os.urandom)
    seen = cached(8) == cached(8), cached(8) == cached(9)
    shutil.rmtree("cache")
    return seen
