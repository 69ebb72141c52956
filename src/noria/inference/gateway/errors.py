"""The gateway's errors, with their HTTP statuses. No summary quotes a prompt or an answer."""

from __future__ import annotations

import logging
from typing import Any, Final

from noria.inference.engine.errors import InvalidRequest, PromptTooLong
from noria.market.requester.errors import BudgetSpent, JobError
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import Error

LOGGER: Final = logging.getLogger("noria.gateway")


class ApiError(Error):
    """A request has failed. `code` names the cause for programs, and `field` the offending field.

    `is_paid` says that miners have charged for the request, so a client that repeats it pays again.
    `usage` then has the cost. `summary` is the message for the log, and `details` extends the body.
    """

    is_paid = False

    def __init__(self, status: int, code: str, message: str, field: str | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.code = code
        self.field = field
        self.summary = message
        self.details: dict[str, Any] = {}
        self.usage: dict[str, Any] | None = None

    def headers(self) -> dict[str, str]:
        """Return the response's headers. By default, OpenAI's clients retry any server error twice."""
        return {"x-should-retry": "false"} if self.is_paid else {}

    def body(self) -> dict[str, Any]:
        """Return the error in OpenAI's format."""
        kind = "invalid_request_error" if self.status < 500 else "server_error"
        error = {"message": str(self), "type": kind, "param": self.field, "code": self.code, **self.details}
        if self.usage is None:
            return {"error": error}
        message = f"{self}. The request cost {exact_amount(int(self.usage['noria']['wei']))}"
        # OpenAI's clients show their callers only the inner object.
        return {"error": error | {"message": message, "usage": self.usage}, "usage": self.usage}


class NotGuided(ApiError):
    """A request needs the guided program, which the job does not run."""

    def __init__(self) -> None:
        super().__init__(
            400,
            "outdated_miners",
            "the gateway's job cannot run tool calls, JSON, penalties or `top_k`: "
            "leave these out, or see the gateway's log for the cause, such as a royalty",
        )


def api_error(error: Exception) -> ApiError:
    """Translate any failure of a request."""
    match error:
        case ApiError():
            return error
        case PromptTooLong():
            return ApiError(400, "context_length_exceeded", str(error), error.field)
        case InvalidRequest():
            return ApiError(400, "invalid_value", str(error), error.field)
        case BudgetSpent():
            return ApiError(402, "insufficient_quota", str(error))
        case JobError():
            return ApiError(503, "no_miner", str(error))
    message = f"unexpected {type(error).__name__} in the gateway: please report this bug"
    LOGGER.error(message)
    LOGGER.debug("its traceback", exc_info=error)
    return ApiError(500, "internal_error", message)
