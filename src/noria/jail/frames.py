"""What the node and a jail's worker send each other, and the lines that a jail adds to a call's log.

This module also runs in the jail, with only the standard library.

A frame is ``kind u8 ‖ length u32 ‖ data``. The node sends ORDER and the payload. The worker answers
``LINKS? STARTED (STDOUT | LOG | SIGNALLED | BEAT)* USED? ENDED (FILE CHUNK*)* DONE``. After LINKS, it waits
for one byte from the node. If it cannot prepare the project view, ENDED replaces STARTED, with the reason.
"""

from __future__ import annotations

import socket
import struct

FRAME = struct.Struct("<BI")
SUSPENSION_SECONDS = 1.0
"""A wait for a fraction of a second that lasts longer than this shows that the process was suspended."""
ORDER, STARTED, STDOUT, LOG, ENDED, FILE, CHUNK, DONE, SIGNALLED, USED, LINKS, BEAT = range(12)
USAGE = struct.Struct("<QQQ")
"""USED holds the processor's microseconds for all calls so far, and the two sizes of `ProcessLedger`."""
FRAME_BYTES_MAX = 1 << 20
SUCCEEDED, RAISED = "succeeded", "raised"
"""ENDED holds one of these or an exit code. A runner that exits has failed, even with the code 0."""
UNFIT = "unfit "
"""ENDED may also hold this, and then why the outputs of a call that has succeeded cannot return."""
REPORTS = "/noria/reports"
"""A named pipe for the lines that a call's bootstrap adds to the log. It keeps them apart from the prints."""
REPORT_START, QUOTE = b"noria: ", b"\0"
"""Each report begins with the first. A printed line that does so too gets the second before it."""
IN_PLACE = "noria: checkpoint written in place"
LOST = "noria: incomplete files: "
"""Begins a line at the end of a log if a file does not return, or something was ended before its time."""
GONE = "noria: looked for inputs "
"""Begins a line with `WorkingFolder.notes`, in the form of `bootstrap.lookups`. Only the worker sees what
other programs remove."""


class Quoter:
    """Quotes the lines of a stream that begin like a report, so that the client takes them for text."""

    def __init__(self) -> None:
        self.tail = b"\n"
        """The last byte that has left, and then the start of a line that may still need the quote."""

    def quote(self, data: bytes, *, is_last: bool = False) -> bytes:
        """Take the stream's next bytes, and return those that can leave."""
        text = (self.tail + data).replace(b"\n" + REPORT_START, b"\n" + QUOTE + REPORT_START)
        end = text.rfind(b"\n") + 1
        if is_last or not end or not REPORT_START.startswith(text[end:]):
            end = len(text)
        self.tail = text[end - 1 :]
        return text[1:end]


def framed(kind: int, data: bytes) -> bytes:
    """Return one frame."""
    return FRAME.pack(kind, len(data)) + data


def send(channel: socket.socket, kind: int, data: bytes = b"") -> None:
    """Send one frame."""
    channel.sendall(framed(kind, data))


def receive(channel: socket.socket, length: int) -> bytes:
    """Return exactly `length` bytes, or raise `EOFError`."""
    data = b""
    while len(data) < length:
        if not (more := channel.recv(length - len(data), socket.MSG_WAITALL)):
            raise EOFError
        data += more
    return data
