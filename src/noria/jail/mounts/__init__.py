"""The file system that a jail sees.

`view.py` turns it into options of bubblewrap. `libraries.py` finds the interpreter's shared libraries,
`venv.py` lays out a virtual environment for the packages, and `conda_files.py` adds the files that a conda
environment needs.
"""
