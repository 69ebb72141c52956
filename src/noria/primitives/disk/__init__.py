"""Files and databases that survive crashes and concurrent processes.

`files` writes a file atomically, `file_lock` excludes other processes, and `databases` opens SQLite files and
runs their transactions. The last two also work on network file systems, or say why they cannot.
`storage_faults` tells a full disk from a damaged file, because only the second justifies deleting data.
`spool` keeps rarely used data out of memory, and `temporary` gives a process a folder. All calls block.
"""
