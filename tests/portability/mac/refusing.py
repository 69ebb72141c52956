"""Runs commands and Python calls in one process, and prints what each has said and created, as JSON."""

import io
import json
import os
import shlex
import sys
from contextlib import redirect_stderr, redirect_stdout

from noria.cli.main import _run
from noria.primitives.system import NeedsLinux

created = []


def note_creation(event, arguments):
    is_new_file = event == "open" and arguments[2] & os.O_CREAT
    if is_new_file or event in ("os.mkdir", "os.symlink", "sqlite3.connect"):
        created.append(str(arguments[0]))


def attempt(case):
    if case.startswith("noria "):
        return _run(shlex.split(case)[1:])
    try:
        exec(case, {})
    except NeedsLinux as error:
        print(f"error: {error}", file=sys.stderr)
        return error.exit_code
    return 0


def main():
    sys.addaudithook(note_creation)
    outcomes = {}
    for case in sys.argv[1:]:
        created.clear()
        with redirect_stdout(io.StringIO()) as said, redirect_stderr(said):
            code = attempt(case)
        outcomes[case] = [code, said.getvalue(), list(created)]
    print(json.dumps(outcomes))


if __name__ == "__main__":
    main()
