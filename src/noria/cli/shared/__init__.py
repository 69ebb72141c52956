"""What several commands use: their common frame, options, output and access to a node.

Every command has to parse options, find a node and a key, and print for both people and programs. These files
do each of those in one way, so that the commands stay short and behave alike.

- `lazy_commands` lists a group's commands without importing them. `command` is the decorator of each one.
  It also answers an unknown command.
- `command` also expands a dataclass into options. `spellings` and `help` decide how the help shows them.
- `output` separates the result from remarks, `render` and `checks` format tables, and `errors` prints a
  failure.
- `node_access` connects to a node, and `paid_chain` names the chain on which a command is about to pay.
- `keys` selects the signing account, `secrets` reads passwords and key files, and `confirmation` asks before
  a step that cannot be undone.
- `quantities` parses durations, sizes, percentages and fuel, and `spellings` joins a number to its unit.
- `node_options`, `child_options` and `server_options` declare options that several folders take.

Invariants:

- Only a command's result goes to standard output, and an error is one line on standard error.
- A message may name the file that holds a secret, but never shows its content.
- A quantity that has two readings is refused, and not guessed.
- The help must not wait for slow imports, so the functions that need such a module import it themselves.

All this runs in the main thread. While an event loop runs there, Ctrl-C only cancels its task, so a blocking
call needs `output.interruptible`.
"""
