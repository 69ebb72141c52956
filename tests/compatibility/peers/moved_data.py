"""A user's script that moves large arguments, results and files. Each release can run it.

It prints the folder of its Noria, and then the name of each check that has passed.
"""

import hashlib
import os
import random
import sys
from pathlib import Path

import noria

LARGE = 3_500_000
"""Several pieces of any release, and a part of one."""
TABLE = os.urandom(LARGE)


def digest(data, number=0):
    return hashlib.sha256(data[number:]).hexdigest()


def digest_of_global(number):
    return digest(TABLE, number)


def digest_of_file(path):
    return digest(path.read_bytes())


def digests_of_folder(folder):
    return {path.name: digest_of_file(path) for path in folder.iterdir()}


def content(seed):
    """Return bytes that compress well if the seed is odd, and otherwise not at all."""
    dice = random.Random(seed)
    return dice.randbytes(100) * (LARGE // 100) if seed % 2 else dice.randbytes(LARGE)


def write(seed):
    Path(f"written-{seed}").write_bytes(content(seed))


def check(executor, name, function, *lists):
    assert list(executor.map(function, *lists)) == list(map(function, *lists)), name
    print(name, flush=True)


def new_seeds():
    first = random.getrandbits(60)
    return [first, first + 1]


def main(tier):
    print(Path(noria.__file__).parent)
    files = [Path(f"input-{seed}") for seed in range(2)]
    for path, seed in zip(files, new_seeds(), strict=True):
        path.write_bytes(content(seed))
    Path("small").mkdir()
    for number in range(200):
        Path("small", str(number)).write_bytes(os.urandom(10 * number))
    options = {"miners": 2, "output": "out", "progress": False}
    if tier == "native":
        executor = noria.NativeExecutor("60 NOR", time_limit="2m", memory="512 MiB", **options)
    else:
        executor = noria.Executor("20 NOR", replicas=2, **options)
    with executor:
        check(executor, "arguments", digest, list(map(content, new_seeds())))
        check(executor, "shared", digest, [os.urandom(LARGE)] * 4, range(4))
        check(executor, "largest", len, [os.urandom(20_000_000)])
        check(executor, "global", digest_of_global, range(4))
        check(executor, "results", content, new_seeds())
        check(executor, "files", digest_of_file, files)
        check(executor, "folder", digests_of_folder, [Path("small")])
        for seed in new_seeds():
            executor.submit(write, seed).result()
            assert Path("out", f"written-{seed}").read_bytes() == content(seed)
        print("written")
        view = executor.stats()
        assert not view.substituted, "the client has run a call itself"
        assert [each.state for each in view.assignments] == ["ready"] * 2, view


if __name__ == "__main__":
    main(sys.argv[1])
