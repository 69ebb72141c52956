"""Real reporters answer each kind of computation."""

import json

import pytest
from eth_abi.abi import encode

from noria.primitives.hexes import format_data
from tests.client.runtime import python_runtime
from tests.oracle.computations.making import FIT, PRICE
from tests.oracle.scenarios.language import ended, output, scenario
from tests.work.modules import ECHO


@pytest.mark.soak
@pytest.mark.timeout(1500)
async def test_a_panel_runs_python_scikit_learn_webassembly_and_a_model(tmp_path, science, tiny_model):
    python_runtime()
    for name, content in (("damage.py", PRICE.encode()), ("fit.py", FIT.encode()), ("echo.wasm", ECHO)):
        (tmp_path / name).write_bytes(content)
    listing = ("--reporter-program", "python-science", "--reporter-program", "tiny")
    async with scenario(tmp_path, 4, *listing, is_quick=True) as reporters:
        prompt = ("tiny", "--input", "Rain?", "--max-tokens", 4)
        completion = (await output(reporters.user.noria("oracle", "try", *prompt, "--hex"))).strip()
        paying = ("--private-key-file", reporters.user.key_file)
        refused = await ended(reporters.command("publish", "0x" + "ab" * 32, "--force", *paying))
        assert "reporters do not run 0xabab" in refused.err.read_text()
        await reporters.drawn()
        for words, expected in (
            ((f"{tmp_path}/damage.py:price", "--arg", "mm=70", "--arg", "crop=wheat"), number(-10)),
            ((f"{tmp_path}/fit.py:slope", "--arg", "ys=[1, 4, 6]"), number(2500)),
            ((tmp_path / "echo.wasm", "--input", "0xff00fe"), "0xff00fe"),
            (prompt, completion),
        ):
            found = json.loads(await reporters.pay("ask", *words, "--json"))
            assert found["data"] == expected != "0x"
        assert len((await reporters.verify(found["id"]))["observations"]) == 3


def number(value: int) -> str:
    return format_data(encode(["int256"], [value]))
