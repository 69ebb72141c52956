"""WebAssembly programs: inspect a module, and publish it in the chain's registry."""
