//! Sealed units and the worker that runs them in an enclave.
