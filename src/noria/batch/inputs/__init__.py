"""Reads the inputs of a map: JSON Lines, JSON documents, tables and plain lists.

Users bring files from spreadsheets, pandas, R and shells, and a misread cell would silently give wrong
results. So the reader infers what it safely can, warns of what is doubtful, and refuses what is ambiguous
with the option that settles it. Each input becomes the arguments of one *call*.

- `reading` opens the input, and decides on its kind from its first bytes and its suffix.
- `encodings` turns the input into UTF-8. It never guesses an encoding.
- `parameters` reads the function's signature, which helps to find a header and to settle ambiguities.
- `json_values` streams JSON, and `json_tables` recognises the tables that pandas saves as one object.
- `table_layout` finds a table's separator and header, `columns` infers each column's type, and `tables`
  yields the rows.

A column's type depends on all its cells, so a table is read twice, and a bad one fails before its first call.
JSON Lines are read as they arrive, because the writer of a pipe may be waiting for results. A `MalformedLine`
concerns only its own call, whereas an `InputError` ends the input. Everything runs in the caller's thread.
"""
