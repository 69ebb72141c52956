"""Decides which of the project's files a job gets, and which of its side files return.

Before a call, `choice` takes the files to send from `inputs` and `sources`, and `listing` names the rest.
After it, `misses` learns what a repeat needs, `side_files` returns what it can, and `undeclared`
remembers that and the rest. `graph` bounds what a miner can obtain or write in these ways.
"""
