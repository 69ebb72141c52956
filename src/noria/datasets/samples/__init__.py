"""Invent the public sample of a data set, or check a sample that its owner has written.

Researchers write their scripts against the sample, and everybody can read it. It must therefore have the
data's *form* (its file format, headers, and ways of writing numbers, dates and missing values), and none of
its records. ``docs/guide/samples.md`` gives the rules and their limits.

A value is *shared* if at least `people.GROUP` people have it, and *rare* otherwise. An *excerpt* is a bounded
random choice of a table's rows. An *agreement* is the set of columns in which a row of the sample equals a
record. A *place* is a file and a line.

To invent a sample, `invention` takes an `excerpt` of each table, and `people` finds its shared values.
`values` draws each column independently, `writing` writes the files in the data's layout, and `preview` shows
the owner what was taken from the data. `origin` remembers that this machine invented the sample.

To check a sample, `noria.datasets.sample` reads the data once, and uses these modules:

- `matching` finds the values and rows that the sample has in common with the data.
- `chance` tests whether coincidence explains them, and `copies` refuses the sample if it does not.
- `likeness` refuses a sample that a script would have to read differently from the data.

Two rules protect the records. Inventing repeats only shared values, apart from the form. And no drawn value
is compared with the records or drawn again: a sample that avoided the real values would show them by its
gaps. Everything here blocks, and runs in the caller's thread on the owner's machine.
"""
