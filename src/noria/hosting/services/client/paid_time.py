"""Until when an account's applications of either kind are paid, and which of them need money soon."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from noria.bindings.access import ChainAccess
from noria.hosting.hub import money
from noria.hosting.hub.views import App, honest_use
from noria.primitives.times import format_time
from noria.primitives.types import NOR

WARNING_SECONDS: Final = 7 * money.DAY
"""An owner who looks once a week is warned before the application freezes."""
ADVISED_DAYS: Final = 30


@dataclass(frozen=True, slots=True)
class PaidTime:
    """An open application, with the earliest Unix times at which it `freezes` and is `deleted`.

    `warning` names the command that helps, and is None until the last week.
    """

    app: App
    freezes: int
    deleted: int
    warning: str | None


async def with_kinds(access: ChainAccess, apps: list[App]) -> list[tuple[App, bool]]:
    """Return each application with the answer of `is_service`."""
    if not any(each.allowed for each in apps):
        return [(each, False) for each in apps]
    # This import loads the client of hosts, which the status of most users does not need.
    from noria.hosting.services.client.kinds import are_services

    return list(zip(apps, await are_services(access, apps), strict=True))


def paid_time(app: App, now: int, *, is_native: bool) -> PaidTime:
    """Return an application's dates. If its kind is unknown, pass False, which gives the earlier ones."""
    charged = honest_use(app) if is_native else app.use
    freezes, deleted = app.dates(now, charged)
    if freezes - now > WARNING_SECONDS:
        return PaidTime(app, freezes, deleted, None)
    # Two further days cover the full buckets, and what the hosts have not collected yet.
    needed = money.reserve(app.price, app.use) + (ADVISED_DAYS + 2) * (money.daily_rent(app.price) + charged)
    amount = (needed - app.escrow) // NOR + 1
    state = "is frozen" if app.is_frozen else f"can freeze from {format_time(freezes)}"
    warning = (
        f"{app.name} {state}, and its hosts can delete its data from {format_time(deleted)}: "
        f'`noria app top-up {app.name} "{amount} NOR"` pays for the next {ADVISED_DAYS} days'
    )
    return PaidTime(app, freezes, deleted, warning)
