"""Sources: the documents that say which pages the reporters fetch and which value they take.

A *document* is JSON with URL templates, and either a *path* into each page's JSON or the code of a function.
Its hash, together with its terms, is the source's *name* on the chain. A *typed* source returns an exact type
of Solidity's ABI, and is a text source with generated code. A *doubt* is a warning to a source's author, and
its *concern* is the kind under which the author can accept it.

- Parsing, which reporters do too: `document`, with `urls` for templates and arguments, and `paths`.
- Authoring: `file` reads and writes the editable form, `code` extracts a Python function, and `drafts` builds
  a source from URLs. `typed` generates the code for `result_types` from `result_code`.
- Trying: `trial` observes the source on this machine, and collects the `doubts`. `checks` and `times` look at
  the value and its age. `clock` and `trial` also look at the document. `values` formats what
  they find.

Anybody can publish a document, so parsing never compiles or runs its code, and all reporters must accept
exactly the same documents. Generated code is part of a source's name, and must never change. A published
source is public for ever, so its author is warned of anything that looks like a key, and no such warning
quotes it. The doubts are heuristics, and the panel applies only `staleness`.

Only `trial` and `drafts` fetch pages, on the caller's event loop. The rest has no threads or tasks.
"""
