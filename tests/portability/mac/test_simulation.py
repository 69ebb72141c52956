"""The simulation hides Linux, also from the children of a simulated process."""

import pytest

PROBE = """
import multiprocessing, os, pathlib, platform, resource, select, socket, sys, time

def fails(function, *arguments):
    try:
        function(*arguments)
    except (FileNotFoundError, ValueError):
        return True
    return False

assert (sys.platform, platform.system(), platform.machine()) == ("darwin", "Darwin", "arm64")
assert sys.flags.isolated and sys.flags.no_site and sys.argv == ["-c", "word"]
for module, name in [
    (os, "sched_getaffinity"), (os, "posix_fallocate"), (os, "O_TMPFILE"), (select, "epoll"),
    (time, "CLOCK_BOOTTIME"), (socket, "SO_PEERCRED"), (resource, "prlimit"),
]:
    assert not hasattr(module, name), name
assert fails(open, "/proc/self/stat") and fails(os.listdir, "/sys") and fails(os.readlink, "/proc/self")
assert not pathlib.Path("/proc/self").exists() and not os.access("/proc", os.R_OK)
assert fails(resource.setrlimit, resource.RLIMIT_DATA, (1 << 40, 1 << 40))
assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] == 256
print(multiprocessing.get_start_method())
"""
PARENT = "import os, sys; os.execv(sys.executable, [sys.executable, '-I', '-S', '-c', sys.argv[1], 'word'])"


@pytest.mark.slow
def test_an_isolated_child_sees_a_mac(mac):
    assert mac.output("python", "-c", PARENT, PROBE) == "spawn\n"


@pytest.mark.slow
def test_a_fork_and_a_look_at_proc_are_noted(mac):
    code = (
        "import os, pathlib; __name__ = 'noria.a'; pathlib.Path('/proc/1').exists(); os.fork() and os.wait()"
    )
    mac.output("python", "-c", code)
    assert mac.faults() == {"noria.a has tried /proc/1", "noria.a has forked"}
