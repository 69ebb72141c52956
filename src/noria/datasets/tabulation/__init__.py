"""Tables of counts and means with differential privacy. ``docs/guide/tables.md`` is their reference.

No inspection of results can keep a person secret, because two harmless results can differ by one person. So a
table is no script's result: Noria itself counts, and adds noise that hides any one person.

A *question* names the columns that group people, and at most one column for a mean. A *level* is one string
or one interval of a column, and a *cell* is one combination of levels. An *answer* is a list of noisy
integers. The *sensitivity* is the most by which one person changes the exact integers. The *budget* is the
epsilon of all answers together, and each different question spends an equal part of it.

The owner publishes a *sample* of invented records, which shows the columns. A researcher posts a *sealed*
question, one that is encrypted for its recipient, in a *request* to a contract on Noria's blockchain, the
*chain*, which `noria.datasets.hub` reads. The owner answers or refuses it there, or it expires and is
refunded. A request that asks for no table asks to run a *script*.

A request's *number* is its place among the data set's requests, which a reorganisation can change. Its *id*
is a hash of the data set's id (`set`), the asker and the sealed question. The *log* is the owner's database.
It has an `Entry` for each request, in which `request` is the number and `question` is the id. In `budget` and
`audit`, a *row* is a spent question in that log. Elsewhere it is one person's record.

- Both sides: `question` defines questions and answers, and `columns` checks a question against the public
  sample. `numbers` reads a column as the sample and the rules say.
- Publishing: `fitness` refuses records that would be miscounted, with the help of `rows` and `number_checks`.
  `fitness.MiscountDetector` and `number_checks.EndValues` find those that may be. `offering` tells the owner
  what the budget means, together with the earlier ones in `budget_notes`.
- Answering: `answering` admits a question, `audit` compares the spent budget with the chain, and `budget`
  records the question. `rows` then reads the records, `counting` counts them, and `noise` adds the noise.
- The researcher's side: `margins` and `estimates` compute intervals, and `results` and `labels` present them.

The promise of privacy rests on these invariants:

- No refusal of a question depends on a record, because the refusal would disclose it without noise.
- One row never changes how another is read, so the sensitivity holds.
- A question spends its part of the budget before any record is read, and keeps its first answer for ever. A
  second answer would let the noise be averaged out.
- The researcher's side computes only from the noisy integers, which cannot weaken the promise.

`answering`, `audit` and `budget` run on the event loop of the owner's service. Counting and adding the noise
run in a daemon thread, for one question at a time.
"""
