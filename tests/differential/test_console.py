"""Against anvil: ``console.log`` prints the same text."""

import itertools
import re

import pytest

from benchmarks.baselines.peers import running
from benchmarks.rpc.client import hexed, result
from noria.execution.dev.console import console_lines
from tests.execution.dev.console_calls import ADDRESS, calldata
from tests.rpc.dev.console_contracts import CONTRACT, FORWARDER

pytestmark = pytest.mark.long

VALUES = {"uint256": 1234500, "string": "Zürich", "bool": True, "address": ADDRESS}
FORMATS = ["%s", "%d", "%i", "%o", "%e", "%3e", "%18e", "%x", "%%s", "%%%s", "%s %s", "%j", "%5", "a%", ""]


def messages():
    for count in range(1, 5):
        for types in itertools.product(VALUES, repeat=count):
            yield calldata(",".join(types), *map(VALUES.get, types))
    yield calldata("int256", -(2**255))
    yield calldata("bytes", b"\1\2")
    for size in range(1, 33):
        yield calldata(f"bytes{size}", b"\xab")
    for template in FORMATS:
        for name, value in (VALUES | {"int256": -1234500}).items():
            yield calldata(f"string,{name}", template, value)


def test_every_signature_and_specifier_gives_anvils_text(anvil_path):
    inputs = list(messages())
    with running("anvil", [str(anvil_path), "--cache-path", "states", "--color", "never"]) as anvil:
        result(anvil, "anvil_setCode", CONTRACT, FORWARDER)
        for data in inputs:
            result(anvil, "eth_call", {"to": CONTRACT, "data": hexed(data)})
        # anvil prints each method's name before its messages.
        printed = re.findall(r"^eth_call\n(.*)", anvil.log.read_text(), re.MULTILINE)
    assert printed == list(console_lines(inputs, 0))
