"""The steps that run in a Python unit before its call, and install the guest code of `carried`.

A runtime is pinned by its hash, so it cannot gain features. A unit's input therefore carries them as further
steps of its archive. `streams` gives a call its own random numbers, `objects` lets it return pickles,
`file_setup` completes its file system, `results_text` extends the encoder of results, and `patch_code`
corrects the scientific runtime. `call_setup` validates an executor's environment and initializer. `groups`
lets a unit run several calls, and `shortcuts` saves the fuel of the scientific libraries' first use. `clock`
gives it the real time and the user's zone.

Steps cost fuel and are part of the unit's id, so each prelude is added only to the calls that may need it.
`bytecode` loads their guest code, because compiling it would cost more than most short calls.
`extension` does the same for a helper that the capture has added as source.

Two preludes only observe. `gaps` reports what the sandbox lacks, and a second one names a global whose
change the next unit will not have. Their findings precede the result as notices. `observers` adds both.
"""
