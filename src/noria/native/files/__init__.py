"""What only native calls do with files. `noria.client.files` has the part that both tiers share.

Before a call, `details.py` gives its unit the times of its files, `mirror.py` chooses the folder in which it
works, and `hub_models.py` leads its libraries to the models of ``files=``. Afterwards, `declared.py` checks
the miner's list of files against ``outputs``, and `failed_files.py` shows the files of a failed call.
"""
