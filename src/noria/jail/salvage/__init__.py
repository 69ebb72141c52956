"""What the node takes from the jail of a failed call: its checkpoint, and the files that explain it.

`checkpoints.CheckpointKeeper` saves the checkpoint, and tells its complete versions from torn
ones. `kept_files.py` takes the files of ``keep_on_failure``, and `tails.py` the ends of text files.
`leftovers.py` reads the working folder. The call has chosen all of its content, which is therefore hostile.
"""
