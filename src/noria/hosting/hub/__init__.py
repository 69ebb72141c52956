"""The bindings of the contract `Hosting`, which seats an application's hosts and pays them.

`calls` encodes its transactions, and `views` reads its records. `money` repeats its arithmetic, so that hosts
and owners can predict payments and dates. Hosts earn *rent* for time, and *use* for the fuel that they
report. Each seat's use is limited by a token *bucket*, which holds a third of the owner's daily limit and
refills in a day. ``docs/protocol/hosting.md`` has the rules.
"""
