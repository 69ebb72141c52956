"""``noria child start``, ``take``, ``follow`` and ``retire``: the commands that run a child's node."""

from __future__ import annotations

from typing import Annotated

import typer

from noria.cli.child.node_options import DataDirOption, OwnerOption, RateOption, Serving, Terms
from noria.cli.shared.child_options import ChildArgument, ParentOption
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.server_options import LogLevelOption

app = typer.Typer()


@app.command(
    epilog=examples(
        "noria child start shop",
        'noria child start shop --bond "5000 NOR" --price "1 gwei"',
        "noria child start 3",
    )
)
@with_groups
def start(
    *,
    child: Annotated[
        str,
        typer.Argument(help="A name for a new child, or an existing one's name or number.", metavar="CHILD"),
    ],
    parent: ParentOption = None,
    new: Annotated[
        bool,
        typer.Option("--new", help="Create a child even if the account operates one on another machine."),
    ] = False,
    terms: Terms,
    serving: Serving,
    data_dir: DataDirOption = None,
    keys: KeyOptions,
    log_level: LogLevelOption = "info",
    owner_pid: OwnerOption = None,
    rate: RateOption = None,
) -> None:
    """Create a child chain and operate it, or continue with an existing one.

    A new child needs a bond, which the faucet supplies on a local network or a group's. The child is ready
    when it prints `Listening on http://…`. Press Ctrl-C to stop; `noria child retire` returns the bond.
    """
    from noria.operate.servers import child_roles as node_roles
    from noria.operate.servers import child_server as node_process

    key = keys.key(create=not child.isdecimal())  # A number names a child that has its operator.
    command = node_roles.start(child, parent, key, data_dir, terms, serving, rate=rate, is_new=new)
    node_process.run(command, log_level, owner_pid)


@app.command(
    epilog=examples(
        "noria child follow 3 --challenge", "noria child follow shop --operator http://127.0.0.1:8601"
    )
)
@with_groups
def follow(
    *,
    child: ChildArgument,
    parent: ParentOption = None,
    challenge: Annotated[
        bool,
        typer.Option(
            "--challenge", help="Challenge false blocks, and prove true ones if the operator does not."
        ),
    ] = False,
    operator: Annotated[
        str | None,
        typer.Option(
            help="The operator's RPC: show its uncommitted blocks, and forward transactions to it.",
            metavar="URL",
        ),
    ] = None,
    serving: Serving,
    data_dir: DataDirOption = None,
    keys: KeyOptions,
    log_level: LogLevelOption = "info",
) -> None:
    """Rebuild a child from the main chain, check every block, and serve its JSON-RPC.

    A child's money is safe only while somebody follows it with `--challenge`.
    """
    from noria.operate.servers import child_roles as node_roles
    from noria.operate.servers import child_server as node_process

    key = keys.key() if challenge else None
    node_process.run(node_roles.follow(child, parent, key, data_dir, operator, serving), log_level)


@app.command(epilog=examples("noria child take 3"))
@with_groups
def take(
    *,
    child: ChildArgument,
    parent: ParentOption = None,
    terms: Terms,
    serving: Serving,
    data_dir: DataDirOption = None,
    keys: KeyOptions,
    log_level: LogLevelOption = "info",
) -> None:
    """Become the operator of a child that has none.

    Waits until the former operator's batches are final, executes overdue inbox entries, posts a bond, and
    then runs like `noria child start`.
    """
    from noria.operate.servers import child_roles as node_roles
    from noria.operate.servers import child_server as node_process

    key = keys.key(create=True)
    node_process.run(node_roles.take(child, parent, key, data_dir, terms, serving), log_level)


@app.command(epilog=examples("noria child retire shop"))
@with_groups
def retire(
    *,
    child: ChildArgument,
    parent: ParentOption = None,
    data_dir: DataDirOption = None,
    keys: KeyOptions,
    log_level: LogLevelOption = "info",
) -> None:
    """Resign as a child's operator and recover the bond.

    Stop `noria child start` first. This command commits the last blocks, and answers challenges until the
    last batch is final. If it is interrupted, run it again. Users can still leave the child.
    """
    from noria.operate.servers import child_roles as node_roles
    from noria.operate.servers import child_server as node_process

    key = keys.key()
    node_process.run(node_roles.retire(child, parent, key, data_dir), log_level)
