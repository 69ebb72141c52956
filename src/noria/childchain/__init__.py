"""Child chains: application-specific EVM chains whose money the main chain secures."""
