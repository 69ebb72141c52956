//! Verifies Intel SGX and TDX quotes.
