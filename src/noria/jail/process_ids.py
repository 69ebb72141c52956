"""A script that moves a new jail's process ids away from those of other jails.

Each namespace counts from 1, so all calls would run as process 2, and seeds from that id would repeat. Only
the owner of a namespace may set its counter, and only from inside. See ``pid_namespaces(7)``.
"""

import ctypes
import fcntl
import os
import sys

ID_MIN = 300
"""The kernel keeps the lower ids for the first processes of a system."""
_GET_USER_NAMESPACE = 0xB701
"""``NS_GET_USERNS`` of ``ioctl_nsfs(2)``."""


def main(proc: int, position: float) -> int:
    """Set the counter of the jail whose ``/proc`` is open as `proc`, and return an exit code.

    `position` is a fraction of the range of ids.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    namespace = os.open("1/ns/pid", os.O_RDONLY, dir_fd=proc)
    for each in fcntl.ioctl(namespace, _GET_USER_NAMESPACE), namespace:
        if libc.setns(each, 0):
            raise OSError(ctypes.get_errno(), "cannot enter the jail's namespace")
    # Only the children of this process are in the namespace.
    if child := os.fork():
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    with open("/proc/sys/kernel/pid_max", "rb") as limit:  # noqa: PTH123 - pathlib takes long to import
        count = int(limit.read()) - ID_MIN
    with open("/proc/sys/kernel/ns_last_pid", "wb") as counter:  # noqa: PTH123
        counter.write(b"%d" % (ID_MIN + int(position * count)))
    return 0


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), float(sys.argv[2])))
