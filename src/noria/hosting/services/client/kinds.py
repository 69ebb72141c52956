"""Tells a service from an application in the sandbox. Only the hosts know that, and not the chain."""

from __future__ import annotations

import asyncio

from noria.bindings.access import ChainAccess
from noria.hosting.client.owner import Owner
from noria.hosting.client.visiting import open_links
from noria.hosting.hub.views import App, State


def may_be_service(app: App) -> bool:
    """Return whether an application is open and has named miners. Hosts refuse a service on any other."""
    return app.state == State.OPEN and bool(app.allowed)


async def is_service(owner: Owner) -> bool:
    """Return whether a host shows an open application to be a service.

    Silence also gives False, so this only serves descriptions. Commands that act use `by_kind`.
    """
    return may_be_service(owner.app) and (await owner.survey()).is_native


async def are_services(access: ChainAccess, apps: list[App]) -> list[bool]:
    """Return the answer of `is_service` for each application."""
    async with open_links(access) as links:
        return await asyncio.gather(*(is_service(Owner(links, each)) for each in apps))
