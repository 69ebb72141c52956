"""The requester of native calls: `NativeExecutor`, its job and its results."""
