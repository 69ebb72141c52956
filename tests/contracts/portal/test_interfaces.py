"""The files for developers agree with the contracts. The mock's behaviour is a conformance test."""

import re
from pathlib import Path

import pytest

from noria.execution.system_contracts import PORTAL, artifact
from noria.primitives.addresses import checksum_address

CONTRACTS = Path(__file__).parents[3] / "contracts"


def read(name):
    return (CONTRACTS / name).read_text()


@pytest.mark.parametrize("name", ["IPortal.sol", "IPortal.vyi"])
def test_the_interfaces_give_the_address(name):
    assert re.findall(r"0x\w{40}", read(f"interfaces/{name}")) == [checksum_address(PORTAL)]


@pytest.mark.slow
@pytest.mark.parametrize("contract", ["Portal", "ChildPortal"])
def test_the_vyper_interface_has_the_types_and_mutability(contract):
    from vyper import compile_code

    def shape(entry):
        types = [[each["type"] for each in entry[side]] for side in ("inputs", "outputs")]
        return entry["name"], types, entry["stateMutability"]

    declared = compile_code(read("interfaces/IPortal.vyi"), "IPortal.vyi", output_formats=["abi"])["abi"]
    present = [shape(entry) for entry in artifact(contract).abi if entry["type"] == "function"]
    assert len(declared) == 6
    assert [entry["name"] for entry in declared if shape(entry) not in present] == []


def test_the_mock_has_the_limits_of_the_contracts():
    mock = dict(re.findall(r"constant (\w+_MAX) = ([\d_]+);", read("interfaces/MockPortal.sol")))
    real = dict(re.findall(r"(\w+_MAX): constant\(uint256\) = ([\d_]+)\n", read("shared/letters.vy")))
    assert len(mock) == 3
    assert mock.items() <= real.items()
