"""Live logs: what running calls print, on its way to terminals, futures and the journal.

A call may run on several miners and in several attempts, and each sends its log as bytes with offsets. The
user should see every line once. `call_log.py` joins these sources into one log for each future, and
`lines.py` cuts it into printable lines. `publisher.py` prints them and passes them to `store.py`, which keeps
the latest in the journal, the user's local database of jobs. `following.py` reads them there for other
processes. `repeats.py` keeps equal warnings off the terminal.

With ``logs="stdout"``, a call's standard output is no part of its log, and `standard_output.py` writes it to
the script's. `publisher.py` decides when to suggest that option.

Nothing verifies a log, so all text is escaped before it is shown. Each stage keeps only the newest bytes and
marks the gap, so a slow reader loses lines and never delays a call. The threads of the job or of the local
worker pool feed the logs. The publisher's own thread prints and stores them, and a call's last lines are
printed before its future completes.

In a measurement on loopback, a call's first line arrived within a second. A call that printed without pause
took about 1 % longer than without logs.
"""
