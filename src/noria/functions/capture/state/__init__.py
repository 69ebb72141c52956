"""The script's state beyond the globals that a call names: send it, or tell the user that it was not sent.

A forked worker inherits its parent's whole state: library settings, patched attributes, caches, the command
line and the environment. The sandbox inherits nothing, and to send everything would be unsafe, because an
input may become public. So this package sends what the code can be seen to read. For the rest it adds a
warning now, or a *watcher*: guest code that reports a failed lookup with the result.

`sending.send_state` runs at the end of each *walk*, the visit of a function's or its arguments' objects. It
summarises the walk (`survey`), and then calls these parts:

- `computed_names` sends the globals and modules that the code finds by a string.
- `sending.send_caches` sends the entries of `functools.lru_cache`.
- `library_state` sends or reports what the script has changed in libraries.
- `settings` sends the command line, the loggers' levels and well-known settings.
- `own_packages` lets the user's packages in ``packages=`` find their files.
- `sending.warn_of_seeds` warns of an initializer that sets a seed.

Invariants:

- Each part adds steps only to a call that can see its state, so that other calls keep their unit ids.
- Optional state is added through `survey.attempt`, which takes its steps back if it cannot be sent.
- `survey.is_new` sends each piece once, even across a function's walk and those of its arguments.
- The value of an environment variable is sent only through ``env=``, or if a sent object holds it.

A map encodes its later calls in another thread. `callers` gives that thread the submitting thread's context.
"""
