"""The lines of ``noria app status`` about the present version's settings, which only the owner can read."""

from __future__ import annotations

import shlex

import msgspec

from noria.hosting.client.kept_options import format_memory
from noria.hosting.client.owner import Owner
from noria.hosting.hub.views import App
from noria.hosting.links import Links
from noria.hosting.services.client.versions import ServiceVersion
from noria.hosting.version import Update
from noria.primitives.errors import Error
from noria.primitives.keys import PrivateKey
from noria.primitives.text import one_line
from noria.primitives.times import format_duration


async def describe_settings(
    links: Links, app: App, update: Update | None, key: PrivateKey | None
) -> tuple[list[tuple[str, str]], dict[str, object] | None]:
    """Return labelled lines and JSON fields. They give the names of variables, and never their values."""
    if update is None or update.is_static:
        return [], None
    if key is None or key.address != app.owner:
        return [("settings", "only the owner sees them")], None
    owner = Owner(links, app, key)
    try:
        settings = await owner.settings(await owner.folder(update.root))
        service = await ServiceVersion.download(owner, update) if update.is_native else None
    except Error as error:
        return [("settings", one_line(f"unknown: {error}"))], None
    rows = _service_rows(service) if service else [("entry", settings.entry)]
    rows.append(("variables", ", ".join(settings.variables)))
    fields: dict[str, object] = _service_fields(service) if service else {"entry": settings.entry}
    fields["variables"] = list(settings.variables)
    return [(label, one_line(text or "none")) for label, text in rows], fields


def _service_rows(version: ServiceVersion) -> list[tuple[str, str]]:
    settings = version.settings
    options = version.options
    port = str(settings.port or "the one that the server opens")
    if options.port and not settings.port:
        port += f"; {options.port} from the next update"
    modules = {True: "sent", False: "not sent", None: "sent if a command runs Node"}
    recorded = [
        ("check", options.check or ""),
        ("packages", ", ".join(options.packages or ()) or "only those that Noria finds"),
        ("node_modules", modules[options.node_modules]),
    ]
    every = (f"{format_duration(each.seconds)}: {shlex.join(each.command)}" for each in settings.schedules)
    return [
        ("command", shlex.join(settings.command)),
        ("visitors", settings.visitors),
        ("cores", str(settings.cores)),
        ("memory", format_memory(settings.memory_bytes)),
        ("port", port),
        *((label, text if version.recorded else "not recorded by its release") for label, text in recorded),
        ("every", "; ".join(every)),
        ("connect", ", ".join(settings.destinations)),
    ]


def _service_fields(version: ServiceVersion) -> dict[str, object]:
    return {
        **msgspec.to_builtins(version.settings),
        "connect": version.settings.destinations,
        "check": version.options.check,
        "named_packages": version.options.packages,
        "node_modules": version.options.node_modules,
    }
