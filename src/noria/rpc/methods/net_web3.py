"""``net_*``, ``web3_*``, ``rpc_*`` and ``noria_server``: the node itself."""

from __future__ import annotations

from typing import Any, Final

from noria._core import keccak256
from noria.rpc import errors
from noria.rpc.context import Context
from noria.rpc.params import BOOLEAN, HASH, QUANTITY, TEXT, DataArg, an_object
from noria.rpc.registry import Method, Registry

registry: Final = Registry()


@registry.method("net_version", TEXT)
def version(context: Context) -> str:
    """Return the chain identifier in decimal."""
    return str(context.node.engine.chain_id)


@registry.method("net_listening", BOOLEAN)
def listening(context: Context) -> bool:
    """Return true; a running node always reports that it is listening."""
    return True


@registry.method("net_peerCount", QUANTITY)
def peer_count(context: Context) -> str:
    """Return the number of connected peers."""
    view = context.node.consensus
    return hex(view.peer_count() if view else 0)


@registry.method("web3_clientVersion", TEXT)
def client_version(context: Context) -> str:
    """Return the name and version of this node."""
    return context.node.version


@registry.method("web3_sha3", HASH)
def sha3(context: Context, data: DataArg) -> str:
    """Return the Keccak-256 hash of the given bytes."""
    return "0x" + keccak256(data).hex()


@registry.method("rpc_discover", an_object("OpenRPC document"))
def discover(context: Context) -> dict[str, Any]:
    """Return the OpenRPC description of this server."""
    return describe(context.node.registry, context.node.version)


@registry.method("rpc_modules", an_object("Namespaces"))
def modules(context: Context) -> dict[str, str]:
    """Return the namespaces of this server and their versions."""
    return dict.fromkeys(sorted({method.name.partition("_")[0] for method in context.node.registry}), "1.0")


@registry.method("noria_server", an_object("Server"))
def server(context: Context) -> dict[str, Any]:
    """Return the kind of this server, and whether the caller counts as its owner."""
    node = context.node
    kind = "full" if node.consensus else "child" if node.child else "dev"
    return {"kind": kind, "version": node.version, "own": context.sees_own, "node": None, "name": node.name}


# Generate the server's OpenRPC document from the method registry.


_OPENRPC: Final = "1.3.2"
_ERRORS: Final = {
    errors.INVALID_PARAMS: "an argument is missing, unexpected or invalid",
    errors.SERVER_ERROR: "the chain rejected the request; the message gives the reason",
    errors.TIMED_OUT: "request timed out",
    errors.RESPONSE_TOO_LARGE: "response too large",
    errors.LIMIT_EXCEEDED: "the request exceeds a limit of this node",
    errors.INTERNAL_ERROR: "internal error",
}
_REVERTED: Final = "execution reverted; data holds the returned bytes"
_EXECUTING: Final = ("eth_call", "eth_estimateGas", "eth_sendTransaction")


def describe(registry: Registry, version: str) -> dict[str, Any]:
    """Return the OpenRPC document of all registered methods, in the order of their names."""
    return {
        "openrpc": _OPENRPC,
        "info": {
            "title": "Noria JSON-RPC",
            "description": "Ethereum JSON-RPC of a Noria node",
            "version": version,
        },
        "methods": [_method(method) for method in sorted(registry, key=lambda method: method.name)],
    }


def _method(method: Method) -> dict[str, Any]:
    known = dict(_ERRORS)
    if method.name in _EXECUTING:
        known[errors.EXECUTION_REVERTED] = _REVERTED
    return {
        "name": method.name,
        "summary": method.summary,
        "paramStructure": "by-position",
        "params": [
            {"name": param.name, "required": param.required, "schema": param.codec.schema}
            for param in method.params
        ],
        "result": {"name": "result", "schema": method.result},
        "errors": [{"code": code, "message": message} for code, message in sorted(known.items())],
    }
