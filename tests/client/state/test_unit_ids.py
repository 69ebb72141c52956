"""A call that cannot see the script's other state has the input that release 0.3.0 gave it."""

import hashlib

from noria.functions.captured import capture

STUDY = """
import argparse, datetime, functools, importlib, json, logging, math, os, string, sys, time
from collections import abc
from os import path
log = logging.getLogger(__name__)
UNUSED = bytes(80 << 20)
sys.set_int_max_str_digits(4300)
string.added = 1
def undo(): del string.added
@functools.cache
def fibonacci(n): return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)
fibonacci(20)
@functools.lru_cache
def empty(n): return n + len(log.name)
def plain(x): return math.sqrt(x), json.dumps(x), path.basename("a/b"), isinstance(x, abc.Sized)
def logs(x): log.info("%s", x)
def unset(x): return os.environ.get("NOBODY_SETS_THIS", x)
def sets(x): os.environ["MODE"] = x
def timed(x):
    start = time.time()
    return time.time() - start
def parses(x): return argparse.ArgumentParser().parse_args([x])
def attribute(x):
    try:
        return getattr(x, f"re{x}"), vars(x)
    except AttributeError:
        return getattr(math, x, None)
def evaluates(x): return eval(x)
def imports(x): return importlib.import_module("json").dumps(x)
def pure(x): return fibonacci(x)
def cached(x): return empty(x)
"""
DIGESTS = {
    "plain": "bc062d1be1724dff",
    "logs": "09f3a555ead14283",
    "unset": "f06ce19cd952e0a4",
    "sets": "a49d2d14d43ba5a5",
    "timed": "7ef7d486f0a893a4",
    "parses": "f3ff7205e516588e",
    "attribute": "5628155bed30d7a1",
    "evaluates": "5868cabeffaffa8d",
    "imports": "95cc4df4f6155fb9",
    "pure": "d4e268a5f2c664fb",
    "cached": "1a373cb5e122c206",
}


def test_the_inputs_are_those_of_the_release(load):
    study = load(STUDY)
    inputs = {name: capture(getattr(study, name)).call(("a",)).archive for name in DIGESTS}
    assert {name: hashlib.sha256(data).hexdigest()[:16] for name, data in inputs.items()} == DIGESTS
    assert max(map(len, inputs.values())) < 100_000
