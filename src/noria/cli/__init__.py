"""The ``noria`` command, with one folder for each group of commands.

This package only translates between a terminal and the library. A command checks its arguments, opens its
connection, calls the library and returns a `CliOutput`. The procedures are in the features' own packages and
in `noria.operate`, and no other package imports Typer.

`noria.cli.main` holds the table of all commands, and imports only the module of the one that is invoked, so
``--help`` stays fast. That module imports at its top, except for slow modules that its help or some of its
commands do not need. The decorator `shared.command.command` then builds the command's *option groups*, which
are dataclasses of options, runs it, and prints its result. `main` turns any error into an exit code.

- Requesters use `job`, `native`, `run`, `program`, `model`, `web`, `runtime` and `example`.
- `wallet` has keys and payments, and `app`, `child`, `data`, `enclave` and `oracle` have one feature each.
- Operators use `mining`, `node` and `network`. `shared` holds what several folders need.

Invariants:

- Standard output holds only the result, as text or as JSON. Progress and warnings go to standard error.
- An error is one line without a traceback. `OperationError` exits with 1, `BadArgument` with 2, and Ctrl-C
  with 130.
- A command's body has at most 30 lines, and its docstring is its help.
- ``noria service print`` copies the options of ``mine``, ``node``, ``agent`` and ``oracle gateway`` into a
  systemd unit as they were typed. These commands must therefore accept every spelling that they ever had.
- An account's key and password come from a prompt or a file, because other users can read a command line.

A command runs in the main thread. If it is a coroutine, it gets its own event loop there.
"""
