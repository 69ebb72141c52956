"""The keys and fingerprints of native calls. See `noria.client.resume.identity`.

With ``resume``, a later run must recognise a finished call, and notice if its code or data has changed. A
payload's bytes cannot tell, because they also depend on paths, line numbers and the order of sets. So this
package reads the client's own pickles without running them, and hashes what they would build.

Terms:

- A call's *key* comes from its function's name and its arguments. It finds the stored result.
- Its *fingerprint* covers the code, data, packages and options. It consists of named *parts*, so that a
  message can say what has changed.
- The *layout* is paths and line numbers. It counts only for code that can read it.

The flow:

- `calls.NativeIdentity` builds the image that a function would have as an executor's first call.
- `nodes.PickleGraph` unpickles it into inert nodes, and `images.py` takes the layout out of them.
- `writer.CanonicalGraphWriter` hashes the nodes in an order that does not depend on the process.
- `set_orders.py` records the orders of sets.

Invariants:

- When in doubt, calls differ: a pickle that cannot be read as a graph counts by its bytes.
- Users' resume folders store these hashes. A change in what is hashed, or in a part's name, makes their
  finished calls look changed. So an option that is not used adds no part.

All of this runs in the thread that submits the call.
"""
