"""Private data sets: a researcher pays to run approved scripts on data that stays with its owner."""
