"""Blocking calls that their caller may abandon."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

T = TypeVar("T")


def call_in_daemon(call: Callable[[], T], name: str) -> Future[T]:
    """Start a call in a new thread. Unlike an executor's thread, it cannot delay the process's exit."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(call())
        except BaseException as error:  # A panic of the extension must reach the caller too.
            future.set_exception(error)

    threading.Thread(target=run, name=name, daemon=True).start()
    return future
