"""Named tuples with attributes in addition to their fields."""

from tests.functions.comparison.case import Case

SOURCE = """
from collections import namedtuple
class Point(namedtuple("Point", "x y")):
    pass
def labelled(label):
    point = Point(1, 2)
    point.label = label
    return point
def nested():
    return [Point(3, 4), {labelled("a")}]
def echo(value):
    return value
def fail():
    raise ValueError(labelled("a"))
def lazy():
    return labelled(letter for letter in "ab")
"""

CASES = [
    Case("tuple class named like its base", "echo(Point(1, 2))", "True", SOURCE, "type(result) is Point"),
    Case("tuple attribute in a result", "labelled('a')", "(1, 2, 'a')", SOURCE, "(*result, result.label)"),
    Case("tuple attribute in a set", "nested()", "'a'", SOURCE, "min(result[1]).label"),
    Case("tuple attribute in an argument", "echo(labelled('a'))", "'a'", SOURCE, "result.label"),
    Case("tuple attribute in an exception", "fail()", "'a'", SOURCE, "error.args[0].label"),
    Case("tuple attribute without encoding", "lazy()", "'a'", SOURCE, "next(result.label)", refusable=True),
]
