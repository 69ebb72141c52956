"""A blocking JSON-RPC client for the node whose chain is forked.

Providers put the user's key into the URL, so messages name only its scheme, host and port.
"""

from __future__ import annotations

import base64
import http.client
import re
import threading
import time
from collections.abc import Mapping, Sequence
from typing import Any, Final
from urllib.parse import unquote, urljoin, urlsplit

import msgspec
import structlog
from msgspec import Raw

from noria._core import UpstreamFailure
from noria.primitives.backoff import Backoff
from noria.primitives.http.post import HttpPoster, request_path
from noria.primitives.http.retry_after import retry_after_seconds
from noria.primitives.json_limits import is_deep, is_simple
from noria.primitives.text import mask_unprintable

WAIT_SECONDS: Final = 20.0
"""Longest wait for one answer, including retries."""
ANSWER_BYTES_MAX: Final = 32 << 20
_PAUSE_FIRST_SECONDS: Final = 0.25
_PAUSE_LAST_SECONDS: Final = 4.0
_REDIRECTS_MAX: Final = 3
_REDIRECT_STATUSES: Final = (301, 302, 307, 308)
_BUSY_STATUSES: Final = (408, 429, 502, 503, 504)
_BUSY_CODES: Final = (429, -32005, -32007, -32012, -32016)
"""The codes of providers' rate limits."""
_BUSY_WORDS: Final = re.compile(
    r"rate.?limit|rate exceeded|request (limit|count)|too many requests|header not found|server busy"
    r"|max retries exceeded|try again",
    re.IGNORECASE,
)
"""Providers and lagging nodes also use general codes, so only the text shows that a failure may pass."""
_BLOCK_SUFFIX: Final = re.compile(r"(.*)@(-?[0-9][\w,]*|latest|earliest|pending|safe|finalized)/?")

_log = structlog.get_logger(__name__)


class UpstreamRefusal(UpstreamFailure):
    """The upstream node answered with a JSON-RPC error, which `error` holds."""

    def __init__(self, origin: str, error: ErrorObject) -> None:
        super().__init__(f"the forked node {origin} answers: {mask_unprintable(error.message[:300])}")
        self.error = error


class ErrorObject(msgspec.Struct, frozen=True):
    """A JSON-RPC error."""

    code: int
    message: str = ""
    data: Any = None


class _Answer(msgspec.Struct, frozen=True):
    """One JSON-RPC response of the upstream node."""

    id: Any = None
    result: Raw = Raw(b"null")
    error: ErrorObject | None = None


class _Busy(Exception):
    """A temporary failure of one attempt. The next attempt must wait at least `seconds`."""

    def __init__(self, reason: str, seconds: float = _PAUSE_FIRST_SECONDS) -> None:
        super().__init__(reason)
        self.seconds = seconds


_answers: Final = msgspec.json.Decoder(_Answer | list[_Answer])


def split_block(url: str) -> tuple[str, int | None]:
    """Split anvil's ``URL@BLOCK``. The number is ``None`` without a suffix and for ``@latest``."""
    found = _BLOCK_SUFFIX.fullmatch(url.strip())
    if found is None:
        return url, None
    url, block = found.groups()
    try:
        return url, None if block == "latest" else int(block, 16 if block.startswith("0x") else 10)
    except ValueError:
        raise UpstreamFailure(
            "the fork's URL ends with @ and no block number: correct it, or use --fork-block-number"
        ) from None


class UpstreamNode:
    """A JSON-RPC client for the node whose chain is forked. Thread-safe.

    It keeps its connections open, and repeats requests that fail temporarily.

    Attributes
    ----------
    origin
        The URL without its secrets.

    Raises
    ------
    UpstreamFailure
        If the URL is not an HTTP or HTTPS URL. A bare ``host:port`` means HTTP.
    """

    def __init__(
        self, url: str, *, wait_seconds: float = WAIT_SECONDS, headers: Mapping[str, str] | None = None
    ) -> None:
        url = url.strip()
        if _BLOCK_SUFFIX.fullmatch(url):
            raise UpstreamFailure("this URL cannot choose a block: omit the part from its last @")
        try:
            parts = urlsplit(url if "://" in url else f"http://{url}")
            host, _ = parts.hostname, parts.port  # Reading the port checks it.
        except ValueError:
            host = None
        if not host or parts.scheme not in ("http", "https") or not url.isascii() or len(url.split()) > 1:
            raise UpstreamFailure("the fork's URL must look like https://host/path or http://127.0.0.1:8545")
        self.origin = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
        self._path = request_path(parts)
        sent = {"content-type": "application/json", "user-agent": "noria"}
        if parts.username is not None:
            login = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
            sent["authorization"] = "Basic " + base64.b64encode(login.encode()).decode()
        sent |= {name.lower(): value for name, value in (headers or {}).items()}
        self._wait_seconds = wait_seconds
        self._poster = HttpPoster(parts, sent)
        self._closed = threading.Event()
        self._has_answered = False
        self._takes_batches = True

    def close(self) -> None:
        """Close the idle connections, and end the retries of running requests."""
        self._closed.set()
        self._poster.close()

    def ask(self, method: str, params: Sequence[Any] | Raw = ()) -> Raw:
        """Return the JSON of a result; raise `UpstreamRefusal` or another `UpstreamFailure`."""
        answer = self._post(_request(0, method, params))
        if isinstance(answer, list):
            raise UpstreamFailure(f"the forked node {self.origin} answers one request with a list")
        return self._result(answer)

    def ask_all(self, calls: Sequence[tuple[str, Sequence[Any]]]) -> list[Raw]:
        """Like `ask`, for several calls in one round trip if the node takes batches."""
        results: dict[int, Raw] = {}
        if self._takes_batches:
            answers = self._post([_request(index, *call) for index, call in enumerate(calls)])
            if isinstance(answers, list):
                results = {one.id: one.result for one in answers if type(one.id) is int and one.error is None}
            else:
                self._takes_batches = False
        # A rate limit may never admit the whole batch, so the calls that it has refused go one by one.
        return [results[index] if index in results else self.ask(*call) for index, call in enumerate(calls)]

    def _result(self, answer: _Answer) -> Raw:
        if answer.error is not None:
            raise UpstreamRefusal(self.origin, answer.error)
        return answer.result

    def _post(self, request: dict[str, Any] | list[dict[str, Any]]) -> _Answer | list[_Answer]:
        """Repeat a single request until the deadline. A batch that fails for a moment has no answers."""
        deadline = time.monotonic() + self._wait_seconds
        backoff = Backoff(_PAUSE_FIRST_SECONDS, _PAUSE_LAST_SECONDS)
        while True:
            try:
                return self._attempt(request, deadline)
            except _Busy as busy:
                pause = max(backoff.pause, busy.seconds)
                if time.monotonic() + pause >= deadline or self._closed.wait(pause):
                    raise UpstreamFailure(
                        f"the forked node {self.origin} gave no answer within {self._wait_seconds:g} s "
                        f"({busy}): try again, or use another node"
                    ) from None
                if isinstance(request, list):
                    return []
                if backoff.pause:
                    _log.warning("fork_request_repeated", node=self.origin, reason=str(busy))
            backoff.next_pause()

    def _attempt(
        self, request: dict[str, Any] | list[dict[str, Any]], deadline: float
    ) -> _Answer | list[_Answer]:
        try:
            response, text = self._follow(msgspec.json.encode(request), deadline)
        except (OSError, UnicodeError, http.client.HTTPException) as error:
            # The text of an `HTTPException` can quote the URL's path.
            reason = getattr(error, "strerror", None) or type(error).__name__
            if self._has_answered or isinstance(error, TimeoutError):
                # The first retry is immediate, because the node may have closed a kept connection.
                raise _Busy(reason, 0.0) from None
            raise UpstreamFailure(f"cannot reach the node {self.origin} ({reason}): check the URL") from None
        status = response.status
        answers = _decode(text)
        if status != 200 and answers == _Answer():
            answers = None
        asked = retry_after_seconds(response.getheader("retry-after"), 0.0)
        pause = max(asked, _PAUSE_FIRST_SECONDS)
        if status in _BUSY_STATUSES or (
            answers is None and (status >= 500 or _BUSY_WORDS.search(text[:300].decode("latin-1")))
        ):
            raise _Busy(f"HTTP {status}" + (f", retry after {asked:.0f} s" if asked else ""), pause)
        if answers is None:
            if isinstance(request, list):
                # Some gateways refuse batches in plain text.
                return _Answer()
            raise UpstreamFailure(
                f"{self.origin} answers with HTTP {status} and no JSON-RPC: check the URL and its key"
            )
        self._has_answered = True
        error_object = answers.error if isinstance(answers, _Answer) else None
        method = request["method"] if isinstance(request, dict) else ""
        if error_object is not None and _may_pass(error_object, method):
            raise _Busy(mask_unprintable(error_object.message[:100]) or "rate limit", pause)
        return answers

    def _follow(self, body: bytes, deadline: float) -> tuple[http.client.HTTPResponse, bytes]:
        """Follow redirects within the server. Another server must not get the user's key."""
        path = self._path
        for _ in range(_REDIRECTS_MAX + 1):
            response, text = self._poster.post(path, body, deadline, ANSWER_BYTES_MAX)
            if len(text) > ANSWER_BYTES_MAX:
                raise UpstreamFailure(f"{self.origin} sends more than {ANSWER_BYTES_MAX} bytes: ask for less")
            if response.length:
                raise http.client.IncompleteRead(b"")
            location = response.getheader("location")
            if response.status not in _REDIRECT_STATUSES or not location:
                return response, text
            try:
                target = urlsplit(urljoin(self.origin + path, location))
            except ValueError:
                break
            origin = f"{target.scheme}://{target.netloc.rpartition('@')[2]}"
            if origin != self.origin:
                raise UpstreamFailure(
                    f"{self.origin} redirects to {mask_unprintable(origin[:100])}: use it if you trust it"
                )
            path = request_path(target)
        raise UpstreamFailure(f"the redirects of {self.origin} lead nowhere: check the URL")


def _decode(text: bytes) -> _Answer | list[_Answer] | None:
    try:
        return None if not is_simple(text) and is_deep(text) else _answers.decode(text)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        return None


def _may_pass(error: ErrorObject, method: str) -> bool:
    """Return whether the same request may succeed later. Many providers say so only in words."""
    if error.code == 3 or "revert" in error.message.lower():
        # A contract's reason can have any words.
        return False
    if error.code == -32005 and method == "eth_getLogs":
        # This code also means that the range has too many blocks or logs.
        return (
            re.search(r"\brate|request (limit|count)|too many requests|busy", error.message, re.I) is not None
        )
    return error.code in _BUSY_CODES or _BUSY_WORDS.search(error.message) is not None


def _request(number: int, method: str, params: Sequence[Any] | Raw) -> dict[str, Any]:
    return {"jsonrpc": "2.0", "id": number, "method": method, "params": params}
