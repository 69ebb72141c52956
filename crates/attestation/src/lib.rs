//! Verifies Intel SGX and TDX quotes.
//!
//! `dcap-qvl` checks the signatures, certificates and TCB levels. This crate bounds its input, reads the compact
//! collateral and names the reason for a rejection.
//!
//! Whether [`verify`] accepts a quote, and the [`Claims`] that it returns, are consensus rules. The vectors in
//! `tests/vectors/attestation` fix them. The kinds and messages of errors are not consensus rules.

mod claims;
mod collateral;
mod errors;
mod outdated;
mod quote;

use dcap_qvl::QuotePolicy;
use dcap_qvl::verify::QuoteVerifier;

pub use claims::{Claims, Kind, Status};
pub use collateral::MAX_COLLATERAL_BYTES;
pub use errors::InvalidQuote;
pub use outdated::outdated_components;
pub use quote::{MAX_QUOTE_BYTES, Origin, origin, trim};

/// The certificate "Intel SGX Root CA" (DER).
pub const INTEL_ROOT: &[u8] = include_bytes!("../roots/intel.der");

/// The simulator's root certificate (DER). Its private key is public, so it proves nothing.
pub const TEST_ROOT: &[u8] = include_bytes!("../roots/test.der");

/// Verify a quote with its collateral (RLP) against a root certificate (DER) at a Unix time.
///
/// The result depends only on the arguments. The function does not panic.
pub fn verify(quote: &[u8], collateral: &[u8], root: &[u8], time: u64) -> Result<Claims, InvalidQuote> {
    errors::without_panic(|| {
        let chain = quote::parse(quote)?.chain;
        let collateral = collateral::Collateral::decode(collateral)?;
        let period = collateral.period()?;
        // The caller judges the status. The library's strict policy would reject most machines in clouds.
        let verified = QuoteVerifier::new(root.to_vec())
            .verify_with_policy(quote, collateral.expand(), time, &QuotePolicy::claims_only(time))
            .map_err(|error| {
                let names_root = chain.last().is_some_and(|last| last == root);
                errors::explain(&format!("{error:#}"), names_root, &period, time)
            })?;
        Claims::new(verified, period.oldest_issue)
    })
}
