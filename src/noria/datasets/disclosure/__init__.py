"""The disclosure check: it looks for signs that a script's result describes only a few people.

An honest frequency table, maximum or error message can identify one patient. The check compares a result with
the records, and gives the result's reviewer a few reasons for doubt. Its rules are heuristics, so a result
without findings can still disclose a person. ``docs/guide/samples.md`` lists the known misses.

- A count is *small*, and a value is *rare*, if it stands for at least one person and fewer than the owner's
  `smallest_group`. All rows of one person count as one *record*.
- A *figure* is a number in the result, and its *place* is its path there. A *series* is the values of one
  list or dictionary, or of one field of a table.
- A *label* names a group of records, as the key ``"F"`` does. A *role* is what a figure may be, such as a
  count or a mean. A *pick* is one record's own value, such as a maximum.
- A *phrase* is a part of a string that could be a cell. A *key* is the normal form in which a phrase or a
  number is compared with cells.
- A column is *used* if the script, an argument or the result names it. Its *tails* are its few lowest and
  highest numbers.

`check.find_risks` takes four steps:

- `contents` splits the result into figures, strings and dates, with the help of `phrases`.
- `question` and `tracing` read hints from the script's syntax, and `roles` guesses the figures' roles.
- `evidence` plans what to count. `column_counts` reads the data once: `scanning` counts single values into
  `columns`, and `groups` counts combinations of labels.
- The rules in `values`, `subsets`, `counts` and `individuals` turn these counts into risks.

The check never runs the script and never changes the result. It counts people only up to the smallest group,
so its memory does not grow with the data. What it cannot read is itself a finding. Findings quote records, so
only the owner may see them. Everything here blocks, and the owner's service calls it in a daemon thread.
"""
