"""A small synchronous JSON-RPC client with a timeout and a response size limit."""

from __future__ import annotations

import json
import time
from http.client import HTTPException
from typing import Any

from noria.account.providers.node_errors import busy_pauses, is_server_busy
from noria.account.providers.node_url import MAX_ANSWER_BYTES, WAIT_SECONDS, InvalidUrl, parse_url
from noria.primitives.errors import OperationError, bad_argument
from noria.primitives.hexes import read_quantity
from noria.primitives.http.post import HttpPoster, request_path
from noria.primitives.text import one_line


class RpcRefused(OperationError):
    """The node answered with a JSON-RPC error.

    Attributes
    ----------
    code
        The JSON-RPC error code.
    data
        Revert data or ``None``.
    is_busy
        Whether the node has only put the call off.
    """

    def __init__(self, method: str, code: int, message: str, data: Any) -> None:
        super().__init__(f"the node refused {method}: {message} (code {code})")
        self.code = code
        self.is_busy = is_server_busy(code, message)
        self.data = data


class Endpoint:
    """A node's HTTP endpoint.

    Parameters
    ----------
    url
        ``http://host:port`` or ``https://…``.

    Examples
    --------
    >>> Endpoint("http://127.0.0.1:8545").call("eth_chainId")  # doctest: +SKIP
    '0x4e4f52'
    """

    def __init__(self, url: str) -> None:
        self.url = url
        with bad_argument(InvalidUrl, prefix="--node "):
            self._parts = parse_url(url)
        self._next_id = 1

    def call(self, method: str, *params: object) -> Any:
        """Return a call's result, and wait for a busy node. Raise `RpcRefused` or `OperationError`."""
        for pause in busy_pauses():
            try:
                return self._call_once(method, params)
            except RpcRefused as refused:
                if not refused.is_busy:
                    raise
            time.sleep(pause)
        return self._call_once(method, params)

    def _call_once(self, method: str, params: tuple[object, ...]) -> Any:
        request = {"jsonrpc": "2.0", "id": self._next_id, "method": method, "params": params}
        self._next_id += 1
        answer = self._post(json.dumps(request).encode())
        if not isinstance(answer, dict):
            raise OperationError(f"{self.url} does not speak JSON-RPC: the response is not an object")
        error = answer.get("error")
        if isinstance(error, dict):
            code = error.get("code")
            raise RpcRefused(
                method, code if isinstance(code, int) else 0, str(error.get("message", "")), error.get("data")
            )
        if "result" not in answer:
            raise OperationError(f"{self.url} does not speak JSON-RPC: the response has no result or error")
        return answer["result"]

    def quantity(self, method: str, *params: object) -> int:
        """Send one request whose result is a hexadecimal quantity."""
        return parse_quantity(self.call(method, *params), method)

    def _post(self, body: bytes) -> Any:
        poster = HttpPoster(self._parts, {"Content-Type": "application/json"})
        deadline = time.monotonic() + WAIT_SECONDS
        try:
            response, answer = poster.post(request_path(self._parts), body, deadline, MAX_ANSWER_BYTES)
        except TimeoutError:
            raise OperationError(f"{self.url} did not answer within {WAIT_SECONDS:.0f} s") from None
        except (OSError, HTTPException) as error:
            reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
            raise OperationError(f"cannot reach a node at {self.url}: {reason}") from error
        finally:
            poster.close()
        if len(answer) > MAX_ANSWER_BYTES:
            raise OperationError(f"{self.url} sent more than {MAX_ANSWER_BYTES} bytes")
        try:
            return json.loads(answer)
        except (ValueError, RecursionError):
            text = one_line(answer[:200].decode(errors="replace"))
            because = f": {text}" if text else ""
            raise OperationError(
                f"{self.url} answered HTTP {response.status} without JSON{because}"
            ) from None


def parse_quantity(value: object, what: str) -> int:
    """Parse a ``0x`` quantity of at most 256 bits from a node's response."""
    try:
        return read_quantity(value, what)
    except ValueError as error:
        raise OperationError(str(error)) from None
