"""A simulated Mac: a home folder, a Python that looks like macOS's, and the system's own programs."""

import json
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from noria.work.folders import cache_folder
from tests.portability.mac.absent_names import absent_on_macos

LIMIT_SECONDS = 240
OPEN_FILES = 256
PYTHON = """#!/bin/sh
flags=
while :; do
    case $1 in
        -c | -m) break ;;
        -X | -W) flags="$flags $1 $2"; shift 2 ;;
        -*) flags="$flags $1"; shift ;;
        *) break ;;
    esac
done
exec {python} $flags {interpreter} {folder} "$@"
"""
SYSCTL = """#!/bin/sh
case $* in
    "-n kern.bootsessionuuid") echo 5A1D3C0E-7B42-4F6A-9C18-2E0D4B7F6A31 ;;
    "-n kern.memorystatus_level") echo 60 ;;
    *) echo "sysctl: unknown oid '$*'" >&2; exit 1 ;;
esac
"""
IOREG = """#!/bin/sh
echo '      "IOPlatformUUID" = "0C9F4E21-63B8-5D07-A1E4-8B52F7D3906C"'
"""


@dataclass(frozen=True)
class Mac:
    folder: Path

    @property
    def home(self) -> Path:
        return self.folder / "home"

    @property
    def environment(self) -> dict[str, str]:
        """A new user's variables, so Noria's folders are in ``~/Library``. Only the cache is shared."""
        kept = {name: value for name, value in os.environ.items() if not name.startswith(("XDG_", "NORIA_"))}
        return kept | {
            "HOME": str(self.home),
            "TMPDIR": str(self.folder / "tmp"),
            "PATH": f"{self.folder / 'bin'}:{os.environ['PATH']}",
            "NORIA_CACHE": str(cache_folder()),
            "NORIA_NICENESS": "0",
            "COLUMNS": "200",
            "SIMULATED_MAC": str(self.folder),
        }

    def start(self, *words: str | Path) -> subprocess.Popen[str]:
        """Start a command as a terminal would, with its limit on open files."""
        return subprocess.Popen(
            ["sh", "-c", f'ulimit -Sn {OPEN_FILES} && exec "$@"', "sh", *map(str, words)],
            cwd=self.home,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, *words: str | Path) -> subprocess.CompletedProcess[str]:
        with self.start(*words) as process:
            try:
                out, err = process.communicate(timeout=LIMIT_SECONDS)
            finally:
                process.kill()
        return subprocess.CompletedProcess(words, process.returncode, out, err)

    def output(self, *words: str | Path) -> str:
        done = self.run(*words)
        assert done.returncode == 0, done.stdout + done.stderr
        assert "Traceback" not in done.stderr, done.stderr
        return done.stdout

    def running(self) -> dict[int, str]:
        """The command of each live process that descends from a command of this Mac."""
        mark = os.fsencode(f"SIMULATED_MAC={self.folder}")
        found = {}
        for entry in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if mark in (entry / "environ").read_bytes().split(b"\0"):
                    found[int(entry.name)] = os.fsdecode(
                        (entry / "cmdline").read_bytes().replace(b"\0", b" ")
                    )
        return found

    def records(self) -> dict[int, dict]:
        """What each Python process, also one that has ended, saw at its start."""
        texts = {int(file.name): file.read_text() for file in (self.folder / "processes").iterdir()}
        return {pid: json.loads(text) for pid, text in texts.items() if text}

    def faults(self) -> set[str]:
        """The forks so far, and Noria's attempts to read Linux's folders, also those that it survived."""
        return set((self.folder / "faults").read_text().splitlines())


@contextmanager
def simulated_mac(folder: Path) -> Iterator[Mac]:
    """Set a Mac up in a folder, and end its remaining processes afterwards."""
    for name in ("bin", "home", "tmp", "processes"):
        (folder / name).mkdir(parents=True)
    (folder / "faults").touch()
    (folder / "absent.json").write_text(json.dumps(absent_on_macos()))
    paths = {
        "python": sys.executable,
        "interpreter": Path(__file__).with_name("interpreter.py"),
        "folder": folder,
    }
    programs = {
        "python": PYTHON.format(**{name: shlex.quote(str(path)) for name, path in paths.items()}),
        "noria": '#!/bin/sh\nexec python -P -m noria.cli.main "$@"\n',
        "sysctl": SYSCTL,
        "ioreg": IOREG,
    }
    for name, text in programs.items():
        (folder / "bin" / name).write_text(text)
        (folder / "bin" / name).chmod(0o755)
    mac = Mac(folder)
    try:
        yield mac
    finally:
        for pid in mac.running():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
