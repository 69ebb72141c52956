"""Run a script for one of several lines in a unit, as if the line had the interpreter to itself."""

from typing import Any


def isolated(call: Any, own: list[str], shared: list[str], log_max: int) -> Any:
    """Wrap `script_guest.call`, so that it returns the output, log and fuel of a unit with only this line.

    The script's `own` modules run anew for each line, but the `shared` ones cannot. A line that needs a unit
    of its own gets an empty output. After that, or after a change to a shared module, the wrapper raises.
    """
    import abc
    import contextvars
    import decimal
    import io
    import sys
    from time import perf_counter_ns

    harness: Any = sys.modules["noria_guest.harness"]
    compiled: dict[tuple[str, str], Any] = {}
    spaces: list[Any] = []
    fresh: list[Any] = []
    has_failed = False

    def compile_once(text: str, file: str, *mode: Any, **options: Any) -> Any:
        if code := compiled.get((file, text)):
            return code
        start = sys.stderr.tell()
        code = compile(text, file, *mode, **options)
        # The compiler's warnings belong in the log of every line.
        if sys.stderr.tell() == start:
            compiled[file, text] = code
        return code

    def state() -> Any:
        # Observers report each finding only once, in front of every result that is encoded afterwards.
        return harness.encode(None, path="result"), abc.get_cache_token(), repr(decimal.DefaultContext)

    def prepare() -> None:
        vars(sys.modules["noria_script"])["compile"] = compile_once
        # The group's loop has two frames, and `run` is the third.
        sys.setrecursionlimit(sys.getrecursionlimit() + 3)
        for name in shared:
            __import__(name)
            names = vars(sys.modules[name])
            # The flag marks the built-in classes, which nobody can change.
            classes = [vars(one) for one in names.values() if isinstance(one, type) and ~one.__flags__ & 256]
            spaces.extend([names, *classes])
        fresh.extend([state(), list(map(dict, spaces))])

    def run(positional: list[Any], named: dict[str, Any]) -> tuple[bytes, bytes, int]:
        nonlocal has_failed
        if not fresh:
            prepare()
        elif has_failed or fresh != [state(), spaces]:
            raise RuntimeError("an earlier line has failed, or changed a module")
        # Sandbox clocks advance one nanosecond per fuel.
        start = perf_counter_ns()
        finders, log = sys.meta_path.copy(), sys.stderr
        printed = sys.stdout = sys.stderr = io.StringIO()
        try:
            # The settings of `decimal` live in the context.
            text = contextvars.Context().run(call, positional, named)
            output = harness.container.OUTPUT_MAGIC + b"V" + harness.encode(text, path="result")
        except BaseException:
            has_failed = True
        finally:
            sys.stdout = sys.stderr = log
            sys.meta_path[:] = finders
            for name in own:
                sys.modules.pop(name, None)
            getattr(sys.modules.get("noria_script_watch"), "_observations", []).clear()
        # The sandbox would shorten a longer log.
        has_failed |= len(data := printed.getvalue().encode(errors="backslashreplace")) > log_max
        if has_failed:
            return b"", b"", 1
        log.write(printed.getvalue())
        return output, data, perf_counter_ns() - start

    return run
