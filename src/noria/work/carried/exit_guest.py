"""Complete a call's files, as Python does at exit."""

from typing import Any


def install() -> None:  # noqa: D103
    import atexit
    import gc
    import io
    import sys
    from contextlib import suppress
    from itertools import compress

    harness: Any = sys.modules["noria_guest.harness"]
    flush_log = harness.flush
    if shutil := sys.modules.get("shutil"):
        # Before the snapshot, Matplotlib has asked to remove `/matplotlib`, which may be the user's folder.
        atexit.unregister(shutil.rmtree)

    def steps(kind: Any) -> list[tuple[int, str]]:
        # A writer ends before the stream into which it writes.
        if issubclass(kind, io.TextIOWrapper | io.BufferedWriter | io.BufferedRandom):
            return [(1, "flush"), (5, "flush")]
        is_standard = str(kind.__module__).partition(".")[0] in sys.stdlib_module_names
        if is_standard and kind.__name__ in ("GzipFile", "BZ2File", "LZMAFile", "ZstdFile", "_ZipWriteFile"):
            return [(2 + (kind.__name__ == "_ZipWriteFile"), "close")]
        return [(4 * is_standard, "__del__")] * hasattr(getattr(kind, "__del__", None), "__code__")

    def finish() -> None:
        # The real standard output carries the result.
        sys.stdout = sys.stderr
        atexit._run_exitfuncs()
        objects = gc.get_objects()
        types = list(map(type, objects))
        keys = list(map(id, types))
        kinds = dict(zip(keys, types, strict=True))
        # Every stream has a finaliser, and most other classes have none.
        plans = {
            key: plan for key, kind in kinds.items() if hasattr(kind, "__del__") and (plan := steps(kind))
        }
        ended.extend(compress(objects, map(plans.__contains__, keys)))
        work = [(*step, each) for each in ended for step in plans[id(type(each))]]
        for _, method, each in sorted(work, key=lambda step: step[0]):
            with suppress(Exception):
                getattr(each, method)()
        flush_log()

    # An object that was freed would run its `__del__` again.
    ended: list[object] = []
    harness.flush = finish
