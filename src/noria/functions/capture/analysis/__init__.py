"""Reads the user's source: what it uses, and where the sandbox would change its result.

A call should give the same result on a worker as in the user's process. Three things can prevent that: the
call may need something that is not sent, the script may have changed a library that the worker imports
afresh, and the sandbox is a 32-bit system with a fixed clock. These files find such cases without running any
of the user's code.

What a function needs:

- `uses` finds its globals, attributes and imports in its source. `bytecode` does so for native calls.
- `state` finds what it reads without naming a global, such as the command line or a computed name.
- `listed_sets` finds the sets whose order it may use.

What the script has changed in libraries, for both the sandbox and native calls:

1. `statements` parses a file for statements that assign to a dotted name, or call one for its effect.
2. `changes` resolves these names, and classifies each change with the tables of `libraries`.
3. `progress` guesses from the stacks whether a statement has run. `variables` warns of environment variables.

What differs in the sandbox:

- `warnings` lists the risks. `error_numbers` and `positions` each detect one kind. A *position* is
  an array index, such as a result of `argsort`, which has only 32 bits there.
- `edits` wraps an expression in a check if only the running code can tell whether it is affected.

All of this is heuristic. A false alarm costs a warning or some fuel, so a change to a library is ignored only
if `libraries` lists it as harmless. The edited source is part of a unit's id, so a change to the rules of
`edits` changes ids. Everything runs in the thread that captures the function.
"""
