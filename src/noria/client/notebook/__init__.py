"""What a notebook shows: executors, futures and progress, as HTML without scripts or widgets."""
