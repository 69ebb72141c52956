"""Restore the script's state in the sandbox, and report what a call misses. See `noria.work.capture.state`.

Unit ids depend on the text and line of each function. The text must contain none of `streams.SIGNS`. Each
call of a scientific group repeats the steps, so every function may run several times in one interpreter.
"""

from typing import Any


def initialized(pending: list[Any], function: Any, /, *positional: Any, **named: Any) -> Any:  # noqa: D103
    globals()["__package__"] = "noria_guest"
    while pending:
        initializer, arguments = pending.pop()
        try:
            initializer(*arguments)
        except BaseException as error:
            error.add_note("The executor's initializer raised this error before the call began.")
            raise
    return function(*positional, **named)


def set_environment(variables: Any) -> None:  # noqa: D103
    import os

    os.environ.update(variables)


def set_loggers(states: Any, disabled_level: int, is_heard: bool) -> None:  # noqa: D103
    import logging

    for name, level, propagate, disabled in states:
        logger = logging.getLogger(name)
        logger.setLevel(level)
        logger.propagate = propagate
        logger.disabled = disabled
    logging.disable(disabled_level)
    if is_heard and logging.lastResort:
        logging.lastResort.setLevel(0)


def set_options(set_option: Any, options: Any) -> None:  # noqa: D103
    for name, value in options:
        try:  # noqa: SIM105
            set_option(name, value)
        except (KeyError, ImportError):
            # The runtime's version has no such option, or lacks the package that it chooses.
            pass


def fill_cache(cached: Any, entries: Any, hits: int) -> None:  # noqa: D103
    def stand_in(*positional: Any, _noria_value: Any = None, **named: Any) -> Any:
        return _noria_value

    # A cache has no method that adds an entry, so its function briefly returns the known value.
    function = cached.__wrapped__
    code, defaults = function.__code__, function.__kwdefaults__
    function.__code__ = stand_in.__code__.replace(co_freevars=code.co_freevars)
    for positional, named, value in entries:
        function.__kwdefaults__ = {"_noria_value": value}
        cached(*positional, **named)
    for _ in range(hits):
        cached(*positional, **named)
    function.__code__, function.__kwdefaults__ = code, defaults


def locate(modules: Any) -> None:  # noqa: D103
    import sys

    finder = next(one for one in sys.meta_path if getattr(one, "root", None) == "/sent/")
    for name in modules:
        if spec := finder.find_spec(name, None):
            names = vars(sys.modules[name])
            names.update(__spec__=spec, __loader__=spec.loader, __file__=spec.origin)
            if spec.submodule_search_locations is not None:
                names.update(__path__=spec.submodule_search_locations, __package__=name)


def report() -> None:  # noqa: D103
    import builtins
    import sys

    harness: Any = sys.modules["noria_guest.harness"]
    plain, described = harness.encode, harness.describe
    missed: dict[str, None] = {}
    # The modules through which the call's own code reads the environment, arguments and modules.
    between = {"os", "posixpath", "pathlib", "getpass", "string", "argparse", "optparse", "inspect", "shlex"}
    between |= {"collections", "_collections_abc", "importlib", "_frozen_importlib", "copy", "noria_calls"}

    def miss(kind: str, name: Any) -> None:
        frame: Any = sys._getframe(1)
        while frame and str(frame.f_globals.get("__name__")).partition(".")[0] in between:
            frame = frame.f_back
        # Only the modules that steps build have the module itself under this name, and not its dictionary.
        if frame and frame.f_globals.get("__builtins__") is builtins and len(str(name)) < 100:
            missed[f"{kind}:{name}" if len(missed) < 64 else "more:"] = None

    def notices() -> list[str]:
        words = list(missed)
        return ["missed: " + " ".join(words[at : at + 9]) for at in range(0, len(words), 9)]

    def encode(value: Any, **options: Any) -> Any:
        data = plain(value, **options)
        if not missed or options.get("path") != "result":
            return data
        head = "\0".join(notices()).encode(errors="replace")
        return b"\x7f" + len(head).to_bytes(4, "big") + head + data

    def describe(error: Any, program: Any) -> Any:
        notes = notices()
        raised = described(error, program)
        return raised._replace(notes=(*raised.notes, *notes))

    harness.encode, harness.describe = encode, describe
    globals()["_noria_miss"] = miss


def watch_environment(given: Any) -> None:  # noqa: D103
    import os

    miss, known = globals()["_noria_miss"], set(given)
    base: Any = vars(os)["_Environ"]

    class Environment(base):  # type: ignore[misc]
        def __getitem__(self, name: Any) -> Any:
            if name not in known:
                miss("variable", name.decode(errors="replace") if isinstance(name, bytes) else name)
            return base.__getitem__(self, name)

        def __setitem__(self, name: Any, value: Any) -> None:
            known.add(name)
            base.__setitem__(self, name, value)

        def __iter__(self) -> Any:
            miss("variables", "")
            known.update(base.__iter__(self))
            return base.__iter__(self)

    os.environ.__class__ = os.environb.__class__ = Environment


def watch_arguments() -> None:  # noqa: D103
    import sys

    miss = globals()["_noria_miss"]

    class Arguments(list[str]):
        def __getitem__(self, place: Any) -> Any:
            if place != 0:
                miss("arguments", "")
            return list.__getitem__(self, place)

        def __iter__(self) -> Any:
            return iter(self[:])

        def __len__(self) -> int:
            return len(self[:])

        def __contains__(self, word: object) -> bool:
            return word in self[:]

    if sys.argv == [""]:
        sys.argv = Arguments(sys.argv)


def watch_names(modules: Any) -> None:  # noqa: D103
    import sys

    miss = globals()["_noria_miss"]
    base: Any = type(sys)
    names_of = vars(base)["__dict__"].__get__

    def absent(module: Any, name: str) -> Any:
        if not name.startswith("__"):
            miss("attribute", f"{module.__name__}.{name}")
        raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}", name=name, obj=module)

    def listed(module: Any) -> Any:
        miss("listing", module.__name__)
        return names_of(module)

    def raised(code: Any, offset: int, error: Any) -> None:
        home = sys._getframe(1).f_globals.get("__name__")
        if type(error) is ModuleNotFoundError:
            miss("module", error.name)
        elif type(error) is NameError:
            miss("global", f"{home}.{error.name}")
        elif type(error) is KeyError and error.args and "globals" in code.co_names:
            miss("global", f"{home}.{error.args[0]}")
        elif type(error) is KeyError and error.args and "modules" in code.co_names:
            miss("module", error.args[0])

    kind = type("module", (base,), {"__getattr__": absent, "__dict__": property(listed)})
    for name in modules:
        sys.modules[name].__class__ = kind
    # Only this hook sees an error that the call catches. The runtimes have it, but Python 3.11 does not.
    if (monitoring := vars(sys).get("monitoring")) and monitoring.get_tool(4) in (None, "noria"):
        monitoring.free_tool_id(4)
        monitoring.use_tool_id(4, "noria")
        monitoring.register_callback(4, monitoring.events.RAISE, raised)
        monitoring.set_events(4, monitoring.events.RAISE)


def return_tables(tables: Any) -> None:  # noqa: D103
    import sys

    encoder: Any = sys.modules["noria_guest.encoder"].Encoder
    pandas: Any = sys.modules["pandas"]
    kinds = {kind: name for name, kind in tables}
    write_other = vars(encoder).get("plain_other") or encoder.other

    class Table(tuple[object, ...]):
        __slots__ = ()

    def other(self: Any, value: Any) -> None:
        kind = type(value)
        if kind in kinds and set(vars(value)) <= {*kind._metadata, *kind._internal_names_set, "_attrs"}:
            plain = (pandas.DataFrame if isinstance(value, pandas.DataFrame) else pandas.Series)(value)
            plain.attrs, plain.flags.allows_duplicate_labels = (
                value.attrs,
                value.flags.allows_duplicate_labels,
            )
            names = (name for name in kind._metadata if name not in plain._internal_names_set)
            metadata = {name: vars(value)[name] for name in names if name in vars(value)}
            value = Table((kinds[kind], plain, metadata))
            sys.modules["noria_guest.extensions"]._known[Table] = "noria.table", tuple
        write_other(self, value)

    encoder.plain_other = write_other
    encoder.other = other


def name_redefined() -> None:  # noqa: D103
    import sys

    program: Any = sys.modules["noria_guest.loader"].Program
    plain = vars(program).get("plain_class_name") or program.class_name

    def class_name(self: Any, kind: Any) -> Any:
        if self.classes.get(f"{kind.__module__}:{kind.__qualname__}") is not kind:
            for name, known in self.classes.items():
                if known is kind:
                    return name
        return plain(self, kind)

    program.plain_class_name = plain
    program.class_name = class_name
