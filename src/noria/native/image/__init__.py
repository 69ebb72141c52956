"""Copies the user's loaded modules for a native call. See `docs/internals/images.md`.

A call should see the program as a forked process would. Importing the user's modules again in the jail would
silently lose whatever the program has changed in them. So the client pickles the functions, classes and
variables that the call can reach, and the jail rebuilds the modules from this *image*.

Terms:

- A *parcel* is the pickle of the function or its arguments. The user's code that it names are its *roots*.
- A *step* is a call that the jail makes while it unpickles, such as setting a variable. Its *owner* is the
  variable that it helps to fill. A *stage* queues steps that must be complete before the next stage.
- A *layer* is one pickle of the image. *Kept* layers stay loaded in a jail while their bytes are equal, and
  *passing* ones last for one unit.
- The *plan* holds the decisions behind an image. Its *reach* is what it contains so far.
- A *hole* stands for a value that was not sent. A *miss* is the jail's report that a call needed one.

The flow:

- `origins.py` decides whether a module is copied, imported from its source, or installed as a library.
- `build.ImageBuilder` makes a `plan.ImagePlan`, and builds layers. If a variable cannot be copied, it changes
  the plan and starts again.
- `walk.ReferenceWalker` follows the names in the code, and queues steps. `layer.LayerPickler` pickles them,
  with `code.py`, `instances.py` and `reducers.py`.
- `libraries.py` and `statements.py` repeat the program's changes to libraries. `sources.py` and
  `package_files.py` add files.
- `snapshot.py` lets the next call reuse an unchanged image. `notices.py` and `misses.py` warn the user.

Invariants:

- A guess decides only what is sent, never what a value is. The jail reports whatever a call misses.
- A loaded module runs again only with a warning, or because ``fresh`` names it.
- Code is complete before data loads, because loading may run the user's `__hash__` and `__setstate__`.
- Unit ids and fingerprints cover an image's bytes, including the source of `shared_memory_guest.py`.

An image is built in the thread that submits the call. `noria.native.bootstrap` loads it in the jail.
"""
