"""Collect a job's warnings by their classes."""


def sink_for(lists):
    """Return a job's ``warn`` that appends each message to the list of its class, if there is one."""

    def warn(message, kind):
        if (messages := lists.get(kind)) is not None:
            messages.append(message)

    return warn
