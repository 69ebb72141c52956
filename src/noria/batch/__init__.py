"""Runs a script, a program or a command once for each line of an input file, and resumes such a run."""
