"""Remote attestation for Intel SGX and TDX: quotes, their collateral, and a simulator that signs both."""
