"""``noria deploy`` and ``noria app``: the commands of a web application's owner.

An *application* is code and data that three miners host. It is either sandboxed, or a native *service*, which
is an unchanged server. One set of commands serves both kinds. The work is done by `HostedApp` in
`noria.hosting.client` and by `HostedService` in `noria.hosting.services.client`. ``deploy`` takes the kind
from ``--native``, ``restore`` from the backup, and the other commands from the hosts.

- `deploy` installs a version, also for ``rollback`` and ``restore``, and has ``restart``.
- `escrow` has ``top-up``, ``backup``, ``rescue`` and ``close``. The *escrow* is the money for the hosts.
- `status` has the commands that look at an application, and `exec` runs a command on its state.
- `open` shows an application through a gateway on this machine. `run` serves one here, without hosts.
- `options` and `descriptions` hold options and texts, and `native` those of services.

Invariants:

- ``deploy`` packs the files before it pays, so a mistake in them costs nothing.
- A repeated command pays nothing twice.
- ``close`` and ``restore`` first save a backup in the current folder, because the hosts delete the state.
- Logs and responses come from other machines, so their control characters are escaped on a terminal.

`COMMANDS` below lets the group list its commands without importing them. Each runs in the main thread.
"""

from typing import Final

import typer

from noria.cli.shared.lazy_commands import Lazy, lazy_group

COMMANDS: Final[dict[str, Lazy]] = {
    "run": Lazy("app.run:run", "Serve a web application on this machine, free of charge."),
    "open": Lazy("app.open:open_app", "Open an application in the browser, logged in if it is a service."),
    "status": Lazy("app.status:status", "Show an application's hosts, version, state size and money."),
    "list": Lazy("app.status:list_apps", "List your applications and their money."),
    "logs": Lazy("app.status:logs", "Show the last lines that the application has logged on its hosts."),
    "get": Lazy("app.status:get", "Send a request without a gateway, and check the hosts' signatures."),
    "exec": Lazy(
        "app.exec:exec_command", "Run a Python script or a framework's command on the hosted state."
    ),
    "rollback": Lazy("app.deploy:rollback", "Return to an earlier version, and keep the state."),
    "restart": Lazy(
        "app.deploy:restart", "Restart a service's server, and keep its version and its files in /data."
    ),
    "backup": Lazy("app.escrow:backup", "Save the code and the state in a file that only you can read."),
    "restore": Lazy(
        "app.deploy:restore", "Replace the code and the state with a backup, on newly drawn hosts."
    ),
    "rescue": Lazy("app.escrow:rescue", "Save the data that hosts keep from a group's lost branch."),
    "top-up": Lazy("app.escrow:top_up", "Add money to an application's escrow."),
    "close": Lazy("app.escrow:close", "End an application, and take back the rest of its escrow."),
}
app = typer.Typer(
    cls=lazy_group(COMMANDS), help="Try and manage web applications that miners host.", no_args_is_help=True
)
