"""Conda environments that calls bring: the client solves them, and a machine installs each lock once.

A *lock* names each package by its channel, file and hash (`locks.py`), and the machine's owner names the
channels' servers (`channels.py`). `environments.py` follows a call's lock. The node downloads the *archives*
as plain bytes (`archives.py`), and with them the wheels of a ``pip:`` section. A *set-up jail*
without network (`setup_jail.py`) unpacks and links them, and runs their scripts, the environment's pip and
the activation (`linker.py`). Calls then get the *prefix* read-only, if the machine and their GPUs meet
its packages' needs (`virtual.py`).

No archive is unpacked outside that jail, no two environments share a file, and an environment enters the
packages' cache whole or not at all.
"""
