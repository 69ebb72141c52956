"""Serialises Python functions and their data as the input of a unit.

The sandbox has another Python than the user, and none of the user's modules. A function is therefore sent as
source text, with copies of everything that it uses. `noria.functions.captured` is the interface.

The input is an *archive* (`archive`). It has a function part, which all calls of a map share, and an
arguments part. Each part is a list of numbered *steps*, such as "import this", "define this function" or
"call this", from which the sandbox rebuilds the objects. A *walk* visits the objects and records these steps.
A *recipe* is a call that recreates one object.

`graph.FunctionCapture` is the state of one walk. It asks `origins` whether the runtime has an object's
module, and otherwise passes the object to one of these files:

- Functions: `functions`, with their text from `source`, and their globals and imports from `dependencies`.
- Classes: `classes`.
- Plain data: `data_writer`. Arrays and tables: `science`, which moves large ones to `buffers`.
- Other objects: `recipes` for known types, `science` for those of the scientific runtime, `pickled` for
  those that an earlier unit has returned, and `reduction` for the rest.

At its end, `state` adds the settings and other state that the code reads without naming it. `analysis`
supplies what the source shows, and `hash_in_data` refuses a hash that would differ. `scripts` sends a file
without running it, and `packages` sends whole installed packages. `versions` compares the user's libraries
with the runtime's.

Invariants:

- The same code and data give the same bytes in every process, because the unit's id hashes them. Any change
  to the steps or to their order changes ids.
- An object that has two references is one object in the sandbox too. A walk learns of the second reference
  too late, so it is repeated with `WalkHints` until it finds nothing new. `aliases` does the same for an
  argument that is also part of the function's data.
- What the user's code needs and cannot be sent raises `CannotTravel` before any work is paid for. What only a
  library or an unnamed method refers to becomes a placeholder, which raises if it is used.

A walk runs in the thread that asks for it. `state.callers` lets it see the submitting thread's settings.
"""
