"""Run a script for one of several lines in a unit, as if the line had the interpreter to itself."""

from typing import Any


def isolated(call: Any, own: list[str], shared: list[str], log_max: int) -> Any:
    """Wrap `script_guest.call`, so that it returns the output, log and fuel of a unit with only this line.

    The script's `own` modules run anew for each line, but the `shared` ones cannot. The wrapper raises if the
    line needs a unit of its own, such as after an earlier line has changed a shared module.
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
        # Tracebacks omit the frames of the harness's package.
        globals()["__package__"] = harness.__package__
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
        if not fresh:
            prepare()
        elif fresh != [state(), spaces]:
            raise RuntimeError("an earlier line has changed a module")
        # Sandbox clocks advance one nanosecond per fuel.
        start = perf_counter_ns()
        finders, log = sys.meta_path.copy(), sys.stderr
        printed = sys.stdout = sys.stderr = io.StringIO()
        try:
            # The settings of `decimal` live in the context.
            text = contextvars.Context().run(call, positional, named)
            output = harness.container.OUTPUT_MAGIC + b"V" + harness.encode(text, path="result")
        except (MemoryError, OSError):
            raise RuntimeError("the line may succeed with all the memory, or with a folder") from None
        except BaseException as error:
            output = harness.pack_raised(harness.describe(error, harness.Program()))
        finally:
            sys.stdout = sys.stderr = log
            sys.meta_path[:] = finders
            for name in own:
                sys.modules.pop(name, None)
            getattr(sys.modules.get("noria_script_watch"), "_observations", []).clear()
        if len(data := printed.getvalue().encode(errors="backslashreplace")) > log_max:
            raise RuntimeError("the sandbox would shorten the line's log")
        log.write(printed.getvalue())
        return output, data, perf_counter_ns() - start

    return run
