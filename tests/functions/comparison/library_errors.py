"""Exceptions of the standard library, with the attributes that programs read of them."""

from typing import Final

from tests.functions.comparison.case import Case

RAISED: Final = (
    ("urllib.error.URLError('away')", "(error.reason, str(error))"),
    ("argparse.ArgumentError(None, 'bad')", "(error.message, str(error))"),
    ("configparser.NoOptionError('a', 'b')", "(error.option, error.section, str(error))"),
    ("decimal.InvalidOperation([decimal.ConversionSyntax])", "error.args"),
    ("ImportError('no', name='a', path='b.py')", "(error.name, error.path, str(error))"),
    ("queue.Empty()", "error.args"),
    ("zoneinfo.ZoneInfoNotFoundError('no zone')", "(error.args, str(error))"),
    ("UnicodeEncodeError('ascii', 'ä', 0, 1, 'not in range')", "(error.object, error.reason, str(error))"),
    (
        "SyntaxError('bad', ('a.py', 3, 1, 'x x', 3, 4))",
        "(error.msg, error.filename, error.lineno, error.text)",
    ),
    ("StopAsyncIteration(3)", "error.args"),
    ("TimeoutError(errno.ETIMEDOUT, 'late')", "(error.errno, str(error))"),
    ("BlockingIOError(errno.EAGAIN, 'wait', 5)", "(error.errno, error.characters_written)"),
    ("subprocess.CalledProcessError(3, ['a', 'b'], b'out')", "(error.returncode, error.cmd, error.output)"),
    ("shutil.SameFileError('a and b are the same')", "(error.args, error.errno)"),
    ("shutil.Error([('a', 'b', 'why')])", "error.args"),
    ("email.errors.HeaderParseError('bad')", "error.args"),
    ("binascii.Error('bad')", "error.args"),
    ("zipfile.BadZipFile('bad')", "error.args"),
    ("http.client.IncompleteRead(b'abc', 5)", "(error.partial, error.expected, str(error))"),
)
"""An exception, and the expression to compare."""

MADE: Final = (
    ("xml.etree.ElementTree.fromstring('<a>')", "(error.code, error.position)"),
    ("re.compile('(')", "(error.pattern, error.pos, error.lineno, error.colno)"),
    ("decimal.Decimal('a')", "type(error).__name__"),
    ("struct.unpack('<H', b'')", "type(error).__name__"),
    ("zlib.decompress(b'a')", "type(error).__name__"),
    ("json.loads('{')", "(error.msg, error.doc, error.pos)"),
    ("tomllib.loads('a')", "type(error).__name__"),
    ("int('a')", "error.args"),
    ("compile('x x', 'a.py', 'exec')", "(error.filename, error.lineno, error.text)"),
    ("'ä'.encode('ascii')", "(error.encoding, error.object, error.start, error.end, error.reason)"),
    ("ipaddress.ip_address('a')", "str(error)"),
    ("datetime.date(2024, 2, 30)", "type(error).__name__"),
    ("statistics.mean([])", "str(error)"),
    ("next(iter([]))", "error.args"),
    ("[].pop()", "error.args"),
    ("1 // 0", "type(error).__name__"),
    ("math.exp(10**4)", "error.args"),
    ("(lambda: missing)()", "str(error)"),
    ("object().missing", "str(error)"),
    ("csv.reader(['a'], strict=True, delimiter='ab')", "type(error).__name__"),
    ("dataclasses.replace(3)", "type(error).__name__"),
    ("enum.Enum('A', 'B')(5)", "str(error)"),
)
"""An expression that raises, and the expression to compare."""

IMPORTS: Final = """
import argparse, binascii, configparser, csv, dataclasses, datetime, decimal, email.errors, enum, errno
import ipaddress, json, math, queue, re, shutil, statistics, struct, tomllib, urllib.error
import xml.etree.ElementTree, zipfile, zlib, zoneinfo
"""


def error_case(number: int, expression: str, look: str, verb: str) -> Case:
    """A function that raises an exception, or returns the value of an expression that does."""
    module = expression.partition(".")[0]
    is_missing = module in ("subprocess", "http")
    imports = IMPORTS + (f"import {module}, http.client\n" if is_missing else "")
    statement = expression if verb == "return" else f"raise {expression}"
    wanted = f"try: {statement}\nexcept Exception as raised: error = raised\n"
    return Case(
        f"library error {number} {expression.partition('(')[0]}",
        "f()",
        "WANTED",
        f"{imports}def f(): {verb} {expression}\n{wanted}WANTED = {look}\n",
        look=look,
        refusable=is_missing,
        is_partial=verb == "return",  # other attributes and texts depend on the version of Python
    )


CASES: Final = [
    *(error_case(number, *each, "raise") for number, each in enumerate(RAISED)),
    *(error_case(number, *each, "return") for number, each in enumerate(MADE, len(RAISED))),
]
