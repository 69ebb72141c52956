"""``writes=``: deliver a call's files, keep what they replace, and name each that may differ from a pool's.

A call works on a copy, and gets only the files that were sent. If it appends to another one, it returns only
its own rows. So it fails if it is seen to append to such a file, to read it or to test for it. If it simply
overwrites the file, that is replaced. Commands and compiled code are not observed, so they replace only what
a call has written, and the client names the file. A file on the disk is *unseen* unless the call was sent
exactly that version.

`writer.py` replaces the files, and delivers removals, empty folders and execute bits.
`backups.py` keeps the old versions and the journal, and `differences.py` decides which files to name.
`outputs.py` replaces the paths of ``outputs=`` whole, through the same backups.
`transaction.py` makes the project view's changes, and `in_place.py` finds the files that it must not rename.

Invariants:

- No file is replaced or removed before its content is kept.
- Only a version that Noria wrote, and replaced without naming it, is ever dropped.
- A call's report never causes an upload. It changes only the places, and there only empty folders and the
  versions that the call had. A lying miner can suppress a message, but cannot destroy a file that the user
  made.
"""
