"""The client library: executors, the wallet and access to a node.

`LocalExecutor` runs Python functions in the sandbox on this machine, and `Executor` runs them on miners. Both
implement `concurrent.futures.Executor`. `ProgramExecutor` runs WebAssembly programs on miners.
"""
