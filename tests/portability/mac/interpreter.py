"""Makes this Python look like a Mac's, and then runs the rest of its command line.

    python [FLAGS] interpreter.py FOLDER (-c CODE | -m MODULE | SCRIPT) [ARGUMENT]...

`tests.portability.mac.machine` fills the folder. Its ``bin/python`` runs this file and becomes
``sys.executable``, so the simulation also reaches children that start with ``-I -S``. Compiled code, such as
Noria's extension and uvloop, still sees Linux, and so does psutil, which is compiled for one system.
"""

# Each worker starts through this file, and pathlib would delay it.
# ruff: noqa: PTH100, PTH109, PTH110, PTH120, PTH123
import contextlib
import errno
import functools
import importlib
import json
import os
import platform
import resource
import runpy
import sys
import sysconfig
import types

FOLDER = sys.argv[1]
LINUX_FOLDERS = ("/proc/", "/sys/")
UNAME = ("Darwin", os.uname().nodename, "24.0.0", "Darwin Kernel Version 24.0.0", "arm64")


def note(fault):
    """Record something that may pass here, but would fail or do harm on a Mac."""
    with open(f"{FOLDER}/faults", "a") as file:
        file.write(f"{fault}\n")


def caller():
    """Return the name of the innermost running module outside the standard library and this file."""
    frame = sys._getframe()
    while frame is not None:
        name = frame.f_globals.get("__name__", "")
        if frame.f_globals is not globals() and name.partition(".")[0] not in sys.stdlib_module_names:
            return name
        frame = frame.f_back
    return ""


def refuse_linux_path(path):
    if isinstance(path, str | bytes | os.PathLike):
        name = os.path.normpath(os.fsdecode(path))
        if f"{name}/".startswith(LINUX_FOLDERS):
            if (module := caller()).startswith("psutil"):
                return
            if module.startswith("noria."):
                note(f"{module} has tried {name}")
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), name)


def hide_linux_folders():
    def audit(event, arguments):
        if event in ("open", "os.listdir", "os.scandir", "os.chdir"):
            refuse_linux_path(arguments[0])

    sys.addaudithook(audit)
    # These functions raise no audit event.
    for name in ("stat", "lstat", "readlink", "statvfs", "access"):
        hide_from(name)


def hide_from(name):
    real = getattr(os, name)

    @functools.wraps(real)
    def hiding(path, *arguments, **options):
        try:
            refuse_linux_path(path)
        except FileNotFoundError:
            if name == "access":
                return False
            raise
        return real(path, *arguments, **options)

    setattr(os, name, hiding)
    for functions in (os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks):
        if real in functions:
            functions.add(hiding)


def delete_names(absent):
    for module_name, names in absent.items():
        module = importlib.import_module(module_name)
        for name in names:
            vars(module).pop(name, None)
        if hasattr(module, "__all__"):
            module.__all__ = [name for name in module.__all__ if hasattr(module, name)]


def refuse_memory_limits():
    real = resource.setrlimit

    def setrlimit(kind, limits):
        if kind in (resource.RLIMIT_DATA, resource.RLIMIT_AS):
            raise ValueError("current limit exceeds maximum limit")
        real(kind, limits)

    resource.setrlimit = setrlimit


def load_psutil():
    """Import psutil while it can still choose its part for Linux. Under ``-S`` it is not installed."""
    with contextlib.suppress(ImportError):
        import psutil

        del psutil.sensors_temperatures


def rename_system():
    # The name of the file with the build's settings contains the platform.
    sysconfig.get_config_vars()
    sys.platform = "darwin"
    os.uname = lambda: os.uname_result(UNAME)
    platform.mac_ver = lambda *_: ("15.0", ("", "", ""), "arm64")
    # On macOS, urllib asks this extension for the system's proxies.
    proxies = types.ModuleType("_scproxy")
    proxies._get_proxies = dict
    proxies._get_proxy_settings = lambda: {"exclude_simple": False, "exceptions": ()}
    sys.modules["_scproxy"] = proxies


def note_forks(event, _):
    # Apple's libraries do not survive a fork without a new program.
    if event == "os.fork":
        note(f"{caller()} has forked")


def record(command):
    """Write what this process sees."""
    seen = {
        "command": command,
        "system": [sys.platform, platform.system(), platform.machine()],
        "has_affinity": hasattr(os, "sched_getaffinity"),
        "has_proc": os.path.exists("/proc/self"),
    }
    with open(f"{FOLDER}/processes/{os.getpid()}", "w") as file:
        json.dump(seen, file)


def run(command):
    """Run the command line as the interpreter would."""
    main = types.ModuleType("__main__")
    sys.modules["simulated_mac"] = sys.modules["__main__"]
    sys.modules["__main__"] = main
    first, *rest = command
    if not sys.flags.safe_path:
        sys.path[0] = {"-c": "", "-m": os.getcwd()}.get(first, os.path.dirname(os.path.abspath(first)))
    if first == "-m":
        sys.argv = [first, *rest[1:]]
        runpy._run_module_as_main(rest[0])
    elif first == "-c":
        sys.argv = [first, *rest[1:]]
        exec(compile(rest[0], "<string>", "exec"), vars(main))
    else:
        sys.argv = command
        main.__file__ = os.path.abspath(first)
        with open(first, "rb") as file:
            source = file.read()
        exec(compile(source, main.__file__, "exec"), vars(main))


def simulate(command):
    with open(f"{FOLDER}/absent.json") as file:
        absent = json.load(file)
    load_psutil()
    rename_system()
    delete_names(absent)
    refuse_memory_limits()
    hide_linux_folders()
    sys.executable = f"{FOLDER}/bin/python"
    sys.addaudithook(note_forks)
    record(command)
    run(command)


if __name__ == "__main__":
    simulate(sys.argv[2:])
