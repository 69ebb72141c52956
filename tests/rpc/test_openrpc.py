"""The server describes itself."""

from __future__ import annotations

from typing import Any

import pytest

from noria.rpc.methods import registry_for
from noria.rpc.params import QUANTITY, TextArg
from noria.rpc.registry import Registry
from tests.rpc.conftest import Rpc

FOR_UNLOCKED_ACCOUNTS = {
    "eth_requestAccounts",
    "eth_sendTransaction",
    "eth_sendTransactionSync",
    "eth_sendUnsignedTransaction",
    "eth_sign",
    "eth_signTransaction",
    "eth_signTypedData",
    "eth_signTypedData_v4",
    "personal_sign",
}
CONTROLS = ("anvil_", "hardhat_", "evm_", "noria_setAnswer", "noria_setGateway")


def names(**kind: bool) -> set[str]:
    return {method.name for method in registry_for(**kind)}


async def test_discover(rpc: Rpc) -> None:
    document = await rpc("rpc_discover")
    assert document["openrpc"].startswith("1.")
    assert document["info"]["version"] == "noria/test"
    methods: dict[str, Any] = {method["name"]: method for method in document["methods"]}
    assert list(methods) == sorted(names(development=True))
    for method in methods.values():
        assert method["summary"].endswith(".")
        assert isinstance(method["result"]["schema"], dict)
        assert -32602 in {error["code"] for error in method["errors"]}
        required = [param["required"] for param in method["params"]]
        assert required == sorted(required, reverse=True)
    balance = methods["eth_getBalance"]
    assert [(param["name"], param["required"]) for param in balance["params"]] == [
        ("address", True),
        ("block", False),
    ]
    assert balance["params"][0]["schema"]["pattern"] == "^0x[0-9a-fA-F]{40}$"
    assert balance["result"]["schema"]["type"] == "string"
    assert 3 in {error["code"] for error in methods["eth_call"]["errors"]}


async def test_modules(rpc: Rpc) -> None:
    assert await rpc("rpc_modules") == dict.fromkeys(
        [
            "anvil",
            "debug",
            "eth",
            "evm",
            "hardhat",
            "net",
            "noria",
            "personal",
            "rpc",
            "trace",
            "txpool",
            "web3",
        ],
        "1.0",
    )


def test_only_development_nodes_have_development_methods() -> None:
    everything = names(development=True)
    controls = {name for name in everything if name.startswith(CONTROLS)}
    assert len(controls) > 100
    assert everything - names(development=False) == controls | FOR_UNLOCKED_ACCOUNTS
    assert not names(development=False, consensus=True) & (controls | FOR_UNLOCKED_ACCOUNTS)


def test_names_are_unique() -> None:
    registry = Registry()
    registry.method("a", QUANTITY)(lambda context: "0x0")
    with pytest.raises(ValueError, match="method a is registered twice"):
        registry.method("a", QUANTITY)(lambda context: "0x0")
    with pytest.raises(ValueError, match="method a is registered twice"):
        registry.include(registry)


def test_parameters_need_an_argument_type() -> None:
    registry = Registry()

    def typed(context: Any, text: TextArg) -> str:
        return text

    def untyped(context: Any, text: str) -> str:
        return text

    registry.method("typed", QUANTITY)(typed)
    with pytest.raises(TypeError, match="parameter text has no argument type"):
        registry.method("untyped", QUANTITY)(untyped)
