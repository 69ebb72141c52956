"""Tells an owner of a service's files that will not last, while they can still be saved."""

from __future__ import annotations

from contextlib import suppress

from noria.hosting.client.hosted_app import HostedApp
from noria.hosting.services.client.hosts import ServiceHosts
from noria.hosting.services.home import about_fleeting, is_in_home
from noria.primitives.errors import Error
from noria.primitives.text import one_line


async def warn_of_fleeting(
    hosted: HostedApp, hosts: ServiceHosts, *, ends_jail: bool, will_keep_home: bool = False
) -> None:
    """Name the files that the running host shows outside ``/data``.

    A command that `ends_jail` lets a person stop it if some are in the home folder. Those in ``/tmp`` are
    too often meant to be lost for a question. See `about_fleeting` for `will_keep_home`.
    """
    paths: tuple[str, ...] = ()
    with suppress(Error):  # A remark must not prevent a rescue.
        paths = await hosts.fleeting_files()
    if not paths:
        return
    prefix = "warning: this command deletes the server's scratch folders, and" if ends_jail else "warning:"
    text = one_line(f"{prefix} {about_fleeting(hosted.name, paths, will_keep_home=will_keep_home)}")
    if ends_jail and any(map(is_in_home, paths)):
        await hosted.announce(text)
    else:
        hosted.report(text)
