"""The guest code that a unit carries in its input, because its runtime is pinned and cannot gain features.

*Guest* code runs inside the sandbox, where the rest of Noria cannot be imported. It arrives in two forms:

- `preludes` sends a whole module as bytecode, which lies beside its source with the suffix ``.z``. After a
  change, run ``python -m noria.work.preludes.patch_code``.
- `capture` sends a single function as source, with its file's name and its line number.

Unit ids cover both forms. So an edit can change ids even if it only moves a line, and the files keep their
names. Native calls carry some of these modules too, and the client imports some for their formats.

`pool_guest`, `restore_guest` and `watch_guest` lie in the parent package, because the pickles of native calls
hold their full names. Under other names, a resumed run would not recognise the calls that it has paid for.
"""
