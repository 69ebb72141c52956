"""Exceptions as results: type, arguments, attributes, text and notes."""

from typing import Final

from tests.functions.comparison.case import Case

SEEN: Final = "(type(error).__name__, error.args, str(error))"

FILE_CALLS: Final = (
    "open('/no/such/a')",
    "os.listdir('/no/such')",
    "os.stat('/no/such/a')",
    "os.chdir('/no/such')",
    "pathlib.Path('/no/such/a').read_text()",
    "shutil.copy('/no/such/a', '/no/such/b')",
    "shutil.rmtree('/no/such')",
)
"""Each raises `FileNotFoundError` everywhere."""

NUMBERS: Final = (
    *(
        "ENOENT",
        "EEXIST",
        "EACCES",
        "EPERM",
        "ENOTDIR",
        "EISDIR",
        "ETIMEDOUT",
        "ECONNREFUSED",
        "ENOSPC",
        "EPIPE",
    ),
)


CASES: Final = (
    Case("missing key", "f()", "('KeyError', ('a',), \"'a'\")", "def f(): return {}['a']\n", look=SEEN),
    Case(
        "attribute that cannot be sent beside others that can",
        "f()",
        "(('no',), 403, {'a': [1]}, 'no')",
        """
import io, threading
class Refused(Exception):
    def __init__(self, text, code):
        super().__init__(text)
        self.lock = threading.Lock()
        self.code = code
        self.body = io.BytesIO(b"")
        self.table = {"a": [1]}
def f(): raise Refused("no", 403)
""",
        look="(error.args, error.code, error.table, str(error))",
        is_partial=True,
    ),
    Case(
        "constructor that takes other arguments than it hands on",
        "f()",
        "('Refused', ('403: no',), 403, 'no', '403: no')",
        """
class Refused(Exception):
    def __init__(self, code, *, reason):
        super().__init__(f"{code}: {reason}")
        self.code, self.reason = code, reason
def f(): raise Refused(403, reason="no")
""",
        look="(type(error).__name__, error.args, error.code, error.reason, str(error))",
    ),
    Case(
        "constructor that hands nothing on",
        "f()",
        "((403,), 403, 'code 403')",
        """
class Refused(Exception):
    def __init__(self, code): self.code = code
    def __str__(self): return f"code {self.code}"
def f(): raise Refused(403)
""",
        look="(error.args, error.code, str(error))",
    ),
    Case(
        "exception as a dataclass",
        "f()",
        "(403, 'no', ('Refused', 403))",
        """
from dataclasses import dataclass
@dataclass
class Refused(Exception):
    code: int
    reason: str = "no"
def f(): raise Refused(403)
""",
        look="(error.code, error.reason, (type(error).__name__, error.code))",
    ),
    Case(
        "exception whose text uses a class attribute",
        "f()",
        "'5 tries'",
        """
class Failed(Exception):
    tries = 1
    def __str__(self): return f"{self.tries} tries"
Failed.tries = 5
def f(): raise Failed
""",
        look="str(error)",
    ),
    Case(
        "notes",
        "f()",
        "('ValueError', ('a',), ['first', 'second'])",
        """
def f():
    error = ValueError("a")
    error.add_note("first")
    error.add_note("second")
    raise error
""",
        look="(type(error).__name__, error.args, error.__notes__)",
    ),
    Case(
        "group of exceptions",
        "f()",
        "('ExceptionGroup', 'several', [('ValueError', ('a',)), ('ExceptionGroup', ('in', [KeyError]))], 3)",
        """
class Own(Exception): pass
def f():
    inner = ExceptionGroup("in", [KeyError("b"), Own(3)])
    raise ExceptionGroup("several", [ValueError("a"), inner])
""",
        look=(
            "(type(error).__name__, error.message, [('ValueError', error.exceptions[0].args),"
            " ('ExceptionGroup', ('in', [type(error.exceptions[1].exceptions[0])]))],"
            " error.exceptions[1].exceptions[1].args[0])"
        ),
    ),
    Case(
        "cause",
        "f()",
        "('b', True)",
        """
def f():
    try:
        raise KeyError("the first")
    except KeyError as error:
        raise ValueError("b") from error
""",
        look="(error.args[0], 'the first' in str(error.__cause__))",
    ),
    Case(
        "missing file",
        "f()",
        "('FileNotFoundError', 2, NONE, '/no/such/file', f\"[Errno 2] {NONE}: '/no/such/file'\")",
        """
NONE = "No such file or directory"
def f(): return open("/no/such/file").read()
""",
        look="(type(error).__name__, error.errno, error.strerror, error.filename, str(error))",
    ),
    Case(
        "system errors raised by the function",
        "f()",
        "('PermissionError', 13, 'denied', 'a.txt', \"[Errno 13] denied: 'a.txt'\")",
        """
import errno
def f(): raise OSError(errno.EACCES, "denied", "a.txt")
""",
        look="(type(error).__name__, error.errno, error.strerror, error.filename, str(error))",
    ),
    Case(
        "system error with a text alone",
        "f()",
        "('OSError', ('gone',), None, 'gone')",
        "def f(): raise OSError('gone')\n",
        look="(type(error).__name__, error.args, error.errno, str(error))",
    ),
    Case(
        "own subclass of a system error",
        "f()",
        "('Away', 2, 'gone', 'b.txt', 7)",
        """
import errno
class Away(FileNotFoundError):
    pass
def f():
    error = Away(errno.ENOENT, "gone", "b.txt")
    error.tries = 7
    raise error
""",
        look="(type(error).__name__, error.errno, error.strerror, error.filename, error.tries)",
    ),
    Case(
        "text that cannot be decoded",
        "f()",
        "('UnicodeDecodeError', 'utf-8', b'\\xff', 0, 1)",
        "def f(): return b'\\xff'.decode()\n",
        look="(type(error).__name__, error.encoding, error.object, error.start, error.end)",
    ),
    Case(
        "missing module",
        "f()",
        "('ModuleNotFoundError', 'no_such_module', \"No module named 'no_such_module'\")",
        """
import importlib
def f(): return importlib.import_module("no_such_module")
""",
        look="(type(error).__name__, error.name, str(error))",
    ),
    Case(
        "exceptions of the library",
        "f('[1,')",
        "('JSONDecodeError', 'Expecting value', '[1,', 3, 1, 4)",
        """
import json
def f(text): return json.loads(text)
""",
        look="(type(error).__name__, error.msg, error.doc, error.pos, error.lineno, error.colno)",
    ),
    Case(
        "end of an iterator with a value",
        "f()",
        "('StopIteration', 5)",
        """
def steps():
    return 5
    yield
def f(): return next(steps())
""",
        look="(type(error).__name__, error.value)",
    ),
    Case(
        "exception with an instance as argument",
        "f()",
        "(Point(1, 2), 'at (1, 2)')",
        """
from dataclasses import dataclass
@dataclass
class Point:
    x: int
    y: int
class Outside(Exception):
    def __str__(self): return f"at ({self.args[0].x}, {self.args[0].y})"
def f(): raise Outside(Point(1, 2))
""",
        look="(error.args[0], str(error))",
    ),
    Case(
        "exception class used only through a helper",
        "f()",
        "(True, 'Inner', 4)",
        """
class Errors:
    class Base(Exception):
        code = 3
    class Inner(Base):
        code = 4
def helper(): raise Errors.Inner("a")
def f(): helper()
""",
        look="(isinstance(error, Errors.Base), type(error).__name__, error.code)",
    ),
    Case(
        "exception made before and raised as it is",
        "f()",
        "(('ready',), [1])",
        """
READY = ValueError("ready")
READY.parts = [1]
def f(): raise READY
""",
        look="(error.args, error.parts)",
        refusable=True,
    ),
    Case(
        "exception returned as a value",
        "f('x')",
        "('ValueError', (\"invalid literal for int() with base 10: 'x'\",))",
        """
def f(text):
    try:
        return int(text)
    except ValueError as error:
        return error
""",
        look="(type(result).__name__, result.args)",
        refusable=True,
    ),
)


def file_case(call: str) -> Case:
    """A call that accesses a missing file."""
    return Case(
        f"missing file in {call}",
        "f()",
        "('FileNotFoundError', 2, 'No such file or directory')",
        f"import os, pathlib, shutil\ndef f(): {call}\n",
        look="(type(error).__name__, error.errno, error.strerror)",
    )


def number_case(name: str) -> Case:
    """An OS error whose number differs in the sandbox."""
    return Case(
        f"system error with the number {name}",
        "f()",
        "(type(WANTED), WANTED.errno, WANTED.filename, str(WANTED))",
        f"""
import errno, os
def f(): raise OSError(errno.{name}, os.strerror(errno.{name}), "a.txt")
WANTED = OSError(errno.{name}, os.strerror(errno.{name}), "a.txt")
""",
        look="(type(error), error.errno, error.filename, str(error))",
    )


CASES_OF_SYSTEM: Final = [*map(file_case, FILE_CALLS), *map(number_case, NUMBERS)]
