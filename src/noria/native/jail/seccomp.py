"""The jail's filter of system calls, as a classic BPF program. See ``seccomp(2)``."""

from __future__ import annotations

import errno
import socket
import struct
from typing import Final

ARCHITECTURES: Final = {"x86_64": 0xC000003E, "aarch64": 0xC00000B7}
"""The ``AUDIT_ARCH`` of each supported processor, in the order of the numbers below."""
DENIED: Final = {
    "ptrace": (101, 117, errno.EPERM),
    "process_vm_readv": (310, 270, errno.EPERM),
    "process_vm_writev": (311, 271, errno.EPERM),
    "pidfd_getfd": (438, 438, errno.EPERM),
    "bpf": (321, 280, errno.EPERM),
    "io_uring_setup": (425, 425, errno.EPERM),
    "io_uring_enter": (426, 426, errno.EPERM),
    "io_uring_register": (427, 427, errno.EPERM),
    "add_key": (248, 217, errno.EPERM),
    "request_key": (249, 218, errno.EPERM),
    "keyctl": (250, 219, errno.EPERM),
    "userfaultfd": (323, 282, errno.EPERM),
    "perf_event_open": (298, 241, errno.EPERM),
    "syslog": (103, 116, errno.EPERM),
    # These hold memory that belongs to no process, so nothing would count it.
    "shmget": (29, 194, errno.ENOSYS),
    "msgget": (68, 186, errno.ENOSYS),
    "memfd_secret": (447, 447, errno.ENOSYS),
    # It can fill a disk between two checks. After this error, the C library writes the blocks instead.
    "fallocate": (285, 47, errno.EOPNOTSUPP),
}
"""The numbers of each denied system call, and the error that it returns."""
SOCKET: Final = (41, 198)
FAMILIES: Final = (socket.AF_UNIX, socket.AF_INET, socket.AF_INET6, 16)
"""A network namespace confines these; 16 is netlink. It does not confine all others, such as vsock."""

_LOAD = 0x20
_IF_EQUAL = 0x15
_IF_AT_LEAST = 0x35
_RETURN = 0x06
_NUMBER = 0
_ARCHITECTURE = 4
_FIRST_ARGUMENT = 16
_ALLOW = 0x7FFF0000
_ERROR = 0x00050000
_X32_BIT: Final = 0x40000000


def build_filter(processor: str) -> bytes:
    """Return the filter for one of `ARCHITECTURES`. It denies every call of another ABI."""
    column = list(ARCHITECTURES).index(processor)
    # A step is an operation, the steps to skip if its test holds, those to skip otherwise, and an operand.
    steps = [
        (_LOAD, 0, 0, _ARCHITECTURE),
        (_IF_EQUAL, 0, 2, ARCHITECTURES[processor]),
        (_LOAD, 0, 0, _NUMBER),
        (_IF_AT_LEAST, 0, 1, _X32_BIT),
        (_RETURN, 0, 0, _ERROR | errno.ENOSYS),
    ]
    for row in DENIED.values():
        steps += (_IF_EQUAL, 0, 1, row[column]), (_RETURN, 0, 0, _ERROR | row[2])
    steps += (_IF_EQUAL, 0, len(FAMILIES) + 2, SOCKET[column]), (_LOAD, 0, 0, _FIRST_ARGUMENT)
    steps += [(_IF_EQUAL, len(FAMILIES) - index, 0, family) for index, family in enumerate(FAMILIES)]
    steps += (_RETURN, 0, 0, _ERROR | errno.EAFNOSUPPORT), (_RETURN, 0, 0, _ALLOW)
    return b"".join(struct.pack("=HBBI", *step) for step in steps)
