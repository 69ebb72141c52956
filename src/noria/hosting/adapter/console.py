"""A command's standard streams, and its report to the owner.

A run cannot wait. If it needs input that the order lacks, it gives up, and the owner repeats it with more.
"""

import base64
import errno
import hashlib
import io
import json
import os
import traceback
import zlib
from os import _exit
from typing import Any, Final, NoReturn

OUTPUT_BYTES_MAX: Final = 8 << 20
SEALED_BYTES_MAX: Final = 10_000
"""In Base64, this fits into one entry of a host's log."""
PROMPT_BYTES_MAX: Final = 200
NONCE_BYTES: Final = 16
MARK: Final = b"sealed for the owner: "


class Console:
    """Records what a command prints, and feeds it the order's input."""

    def __init__(self, order: dict[str, Any]) -> None:
        self._order = order
        self._output: list[tuple[int, bytearray]] = []
        self._size = self._answered = 0
        self._piped: io.BytesIO | None = None
        self._unread = b""
        self._is_secret = False
        self.is_terminal: bool = order["is_terminal"]
        self.stdin = io.TextIOWrapper(io.BufferedReader(_Stream(self, 0)), "utf-8")
        self.stdout, self.stderr = (
            io.TextIOWrapper(_Stream(self, number), "utf-8", "backslashreplace", write_through=True)
            for number in (1, 2)
        )

    @property
    def is_overfull(self) -> bool:
        """Whether output was lost."""
        return self._size > OUTPUT_BYTES_MAX

    def write(self, number: int, data: bytes) -> None:
        """Record output on a descriptor, or raise `OSError`."""
        self._size += len(data)
        if self.is_overfull:
            raise OSError(errno.EFBIG, "the output is too large")
        self._append(number, data)

    def read(self, size: int) -> bytes:
        """Return at most `size` bytes of input, or none at its end."""
        if self._order["is_terminal"]:
            line = self._unread or self._next_answer()
            self._unread = line[size:]
            return line[:size]
        if self._order["input"] is None:
            self.give_up(1, "input")
        self._piped = self._piped or io.BytesIO(base64.b64decode(self._order["input"]))
        return self._piped.read(size)

    def getpass(self, prompt: str = "Password: ", *_: Any, **__: Any) -> str:
        """Replace `getpass.getpass`."""
        self.stderr.write(prompt)
        self._is_secret = True
        line = self.stdin.readline()
        self._is_secret = False
        if not line:
            raise EOFError
        return line.removesuffix("\n")

    def say(self, text: str) -> None:
        """Add a line to the standard error, even if the command has closed or filled that."""
        self._append(2, text.encode(errors="backslashreplace") + b"\n")

    def blame(self, error: BaseException) -> None:
        """Print a traceback from the first frame that is the owner's."""
        frames = error.__traceback__
        while frames and not frames.tb_frame.f_code.co_filename.startswith(
            ("/app/", "/packages/", "<string>", "<stdin>")
        ):
            frames = frames.tb_next
        self.say("".join(traceback.format_exception(type(error), error, frames)).rstrip())

    def report(self, code: int, wants: str = "", kept_bytes: int = 2 * OUTPUT_BYTES_MAX) -> bytes:
        """Return a compressed report with the last `kept_bytes` of the output."""
        output = []
        for number, data in reversed(self._output):
            if kept_bytes > 0:
                output.append((number, base64.b64encode(data[-kept_bytes:]).decode()))
            kept_bytes -= len(data)
        fields = {
            "code": code,
            "output": output[::-1],
            "is_cut": kept_bytes < 0,
            "wants": wants,
            "answered": self._answered,
            "prompt": self._prompt(),
            "input_hash": hashlib.sha256(self._piped.getvalue()).hexdigest() if self._piped else "",
        }
        return zlib.compress(json.dumps(fields).encode())

    def give_up(self, code: int, wants: str = "") -> NoReturn:
        """Fail the run, which undoes all its changes. Only the log leaves such a run, so seal the report."""
        kept_bytes = 1 << 18
        while len(report := self.report(code, wants, kept_bytes)) > SEALED_BYTES_MAX:
            kept_bytes = kept_bytes * 3 // 4
        nonce = os.urandom(NONCE_BYTES)
        sealed = nonce + masked(report, bytes.fromhex(self._order["key"]) + nonce)
        os.write(2, b"\n%b%b %b\n" % (MARK, self._order["ticket"].encode(), base64.b64encode(sealed)))
        _exit(1)

    def _append(self, number: int, data: bytes) -> None:
        if self._output and self._output[-1][0] == number:
            self._output[-1][1].extend(data)
        elif data:
            self._output.append((number, bytearray(data)))

    def _prompt(self) -> str:
        last = b"".join(data[-PROMPT_BYTES_MAX:] for _, data in self._output[-2:])
        return last.rstrip().rpartition(b"\n")[2].decode("latin-1")

    def _next_answer(self) -> bytes:
        answers = self._order["answers"][self._answered :]
        # The state may have changed since the last run, and an answer is meant for one question.
        if not answers or answers[0][0] != self._prompt():
            self.give_up(1, "secret" if self._is_secret else "line")
        self._answered += 1
        # The owner has seen this output.
        self._output.clear()
        return base64.b64decode(answers[0][1])


class _Stream(io.RawIOBase):
    def __init__(self, console: Console, number: int) -> None:
        self._console = console
        self._number = number
        self.name = ("<stdin>", "<stdout>", "<stderr>")[number]

    def readable(self) -> bool:
        return self._number == 0

    def writable(self) -> bool:
        return self._number != 0

    def isatty(self) -> bool:
        return self._number == 0 and self._console.is_terminal

    def readinto(self, buffer: Any) -> int:
        data = self._console.read(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def write(self, buffer: Any) -> int:
        self._console.write(self._number, data := bytes(buffer))
        return len(data)

    def close(self) -> None:
        """Stay open, because exit functions and finalisers may still print."""


def masked(data: bytes, key: bytes) -> bytes:
    """Encrypt or decrypt with a key that serves only once."""
    pad = hashlib.shake_256(key).digest(len(data))
    return (int.from_bytes(data) ^ int.from_bytes(pad)).to_bytes(len(data))
