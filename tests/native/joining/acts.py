"""The one function of the generated programs, and all that its calls can do."""

import logging
import os
import random
import signal
import subprocess
import sys
import threading
import time
import warnings
from pathlib import Path

HISTORY = []
"""The calls that this process has run."""
BEGAN = "has begun"


class Thing:
    def __init__(self, number):
        self.number = number


def act(number, kind, path=None):
    """Do one thing. Return its value, and what the earlier calls have left in this process and this jail."""
    HISTORY.append(number)
    with Path.home().joinpath(".ledger").open("a+") as ledger:
        ledger.write(f"{number}\n")
        ledger.seek(0)
        in_jail = [int(line) for line in ledger]
    scratch = sorted(each.name for each in Path("/tmp").iterdir())
    left = [str(Path.cwd()), os.environ.get("LEFT"), scratch, threading.active_count()]
    text = path.read_text()[:40] if path else None
    value = ACTS[kind](number, path)
    return {"value": value, "text": text, "left": left, "in_process": list(HISTORY), "in_jail": in_jail}


def _raise(number, path):
    print(f"{number} will raise")
    raise KeyError(f"no {number}")


def _write_and_raise(number, path):
    _write(number, path)
    raise ValueError(number)


def _crash(number, path):
    print(f"{number} will crash", flush=True)
    os.kill(os.getpid(), signal.SIGSEGV)


def _hang(number, path):
    print(f"{number} {BEGAN}", file=sys.stderr, flush=True)
    time.sleep(600)


def _print_both(number, path):
    print(f"{number} out", flush=True)
    print(f"{number} err", file=sys.stderr, flush=True)


def _print_lines(count):
    return lambda number, path: print("\n".join(f"{number} line {line:060}" for line in range(count)))


def _write(number, path):
    Path("out").mkdir(exist_ok=True)
    Path(f"out/new-{number}.txt").write_text(f"by {number}")


def _edit(number, path):
    path.write_text(f"{path.read_text()} and {number}")


def _list(number, path):
    return sorted(f"{folder}/{name}" for folder, _, names in os.walk(".") for name in names)


def _leave_thread(number, path):
    threading.Thread(target=time.sleep, args=(600,), daemon=True).start()


def _leave_process(number, path):
    subprocess.Popen(["sleep", "600"])


SHORT = {
    "plain": lambda number, path: number * number,
    "print": lambda number, path: print(f"{number} says é"),
    "print-open": lambda number, path: print(f"{number} has no end", end=""),
    "stderr": lambda number, path: print(f"{number} complains", file=sys.stderr),
    "stderr-open": lambda number, path: print(f"{number} has no end", end="", file=sys.stderr),
    "print-both": _print_both,
    "print-bytes": lambda number, path: os.write(1, b"%d \xff\0\x1b[0m\r\n" % number),
    "print-some": _print_lines(30),
    "warn": lambda number, path: warnings.warn(f"{number} warns", stacklevel=1),
    "log": lambda number, path: logging.getLogger("acts").warning("%d logs", number),
    "list": _list,
    "stat": lambda number, path: path and (path.stat().st_mtime == 1e9 + number, path.stat().st_mode),
    "look": lambda number, path: Path("unsent.txt").exists(),
    "scratch": lambda number, path: Path(f"/tmp/scratch-{number}").write_text("x"),
    "chdir": lambda number, path: os.chdir("/tmp"),
    "environ": lambda number, path: os.environ.update(LEFT=str(number)),
    "random": lambda number, path: random.getrandbits(64),
    "object": lambda number, path: Thing(number),
    "medium": lambda number, path: random.Random(number).randbytes(5_000),
}
RARE = {
    "raise": _raise,
    "write-raise": _write_and_raise,
    "miss": lambda number, path: Path("unsent.txt").read_text(),
    "sys-exit": lambda number, path: sys.exit(3),
    "write": _write,
    "edit": _edit,
    "remove": lambda number, path: path.unlink(),
    "large": lambda number, path: random.Random(number).randbytes(2 << 20),
    "print-much": _print_lines(400),
}
COSTLY = {
    "exit": lambda number, path: os._exit(4),
    "crash": _crash,
    "timeout": _hang,
    "memory": lambda number, path: len([b"x" * (64 << 20) for _ in range(16)]) + time.sleep(600),
    "stopped": _hang,
    "sleep": lambda number, path: time.sleep(1.2),
    "flood": _print_lines(2_000),
    "thread": _leave_thread,
    "process": _leave_process,
}
ACTS = SHORT | RARE | COSTLY
FAILING = {"raise", "write-raise", "miss", "sys-exit", "exit", "crash", "memory", "timeout", "stopped"}
