"""The commands for a network on several machines.

`commands` creates, joins and uses a group, with the `options` that all members share. `invitations` issues
and revokes the lines with which others join. `operating` is the group's side of ``noria network up`` and
``down``, and `status_text` that of ``status``.
"""
