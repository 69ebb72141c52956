"""A script that becomes bubblewrap, at low priority and never as root.

Its argument is the niceness. Its standard input has bubblewrap's command, as a marshalled list of bytes.
"""

import ctypes
import marshal
import os
import sys

NOBODY = 65534
_NEW_MOUNT_NAMESPACE = 0x20000
_BIND = 0x1000
_RECURSIVE = 0x4000
_PRIVATE = 0x40000
_PATH_ONLY = 0o10000000
"""``O_PATH``, which conda's Python lacks."""


def expose(command: list[str]) -> None:
    """Mount the command's sources where ``nobody`` reaches them, even if they lie below ``/root``.

    Only this process sees the mounts.
    """
    libc = ctypes.CDLL(None, use_errno=True)

    def mount(source: str, target: str, kind: bytes | None, flags: int) -> None:
        if libc.mount(source.encode(), target.encode(), kind, ctypes.c_ulong(flags), None):
            raise OSError(ctypes.get_errno(), f"cannot mount {target}")

    if libc.unshare(_NEW_MOUNT_NAMESPACE):
        raise OSError(ctypes.get_errno(), "cannot mount as root")
    mount("none", "/", None, _RECURSIVE | _PRIVATE)
    places = [at + 1 for at, word in enumerate(command) if word in ("--bind", "--ro-bind", "--dev-bind")]
    sources = {at: os.open(command[at], _PATH_ONLY) for at in places}
    mount("tmpfs", "/tmp", b"tmpfs", 0)
    for at, descriptor in sources.items():
        source = f"/proc/self/fd/{descriptor}"
        command[at] = f"/tmp/{at}"
        (os.mkdir if os.path.isdir(source) else os.mknod)(command[at])
        mount(source, command[at], None, _BIND | _RECURSIVE)


def read_command() -> list[str]:
    """Return the command, and leave an empty standard input for the jail."""
    words = marshal.load(sys.stdin.buffer)
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    return [os.fsdecode(word) for word in words]


def main(niceness: int, command: list[str]) -> None:
    """Replace this process with the command."""
    os.nice(niceness)
    os.umask(0o022)
    with open("/proc/self/oom_score_adj", "w") as score:
        score.write("1000")
    program = os.open(command[0], _PATH_ONLY)
    if os.geteuid() == 0:
        expose(command)
        devices = [command[at + 1] for at, word in enumerate(command) if word == "--dev-bind"]
        os.setgroups(list({os.stat(device).st_gid for device in devices} - {0}))
        os.setgid(NOBODY)
        os.setuid(NOBODY)
    # A bubblewrap from `module load` may need this variable, which it does not pass on to the jail.
    os.execve(program, command, {name: os.environ[name] for name in os.environ.keys() & {"LD_LIBRARY_PATH"}})


if __name__ == "__main__":
    try:
        main(int(sys.argv[1]), read_command())
    except OSError as error:
        sys.exit(str(error))
