"""Tool calls and JSON answers: a grammar guides the model, and a validator judges what it wrote.

A client gives a JSON Schema or a list of tools, and wants either a valid answer or an error. The guest can
enforce only a deterministic pushdown automaton of limited size. So the grammar allows every valid value, and
more where it cannot express a keyword. The validator then decides.

A *term* is a grammar as a Python value: a sequence of symbol sets and choices. A *reading* is the part of a
term that remains to be matched after some text, and an automaton's state is a set of readings.

Before the request, `form.AnswerForm` makes the grammar:

1. `schema` rewrites the client's schema in one dialect.
2. `values` turns it into a term, with `scalars`, `strings` and `patterns` for the simple types.
3. `terms` turns the term into the automaton's edges. If that takes too many steps, `form` tries again with
less detail.
4. `runs` removes the paths that never end, and bounds runs of digits.

While the answer arrives, `reader` splits it into thought, content and calls. At the end it validates them
with `schema`, and `reader.fault_in_text` finds the field and keyword for the error of `errors`.

Invariants:

- The grammar must not silently change a value. If it forbade the next digit, 150 would become a valid 15. So
  it lets the model write the excess, and the answer then fails validation.
- The work for a grammar is counted in steps, so a request has the same grammar on every machine.
- Schemas and patterns are untrusted. Every search has a deadline in processor time.

Making a grammar and validating an answer can each take a second, so an event loop calls them in a thread.
"""
