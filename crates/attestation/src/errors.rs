//! The reasons for rejecting a quote.

use std::panic::{UnwindSafe, catch_unwind};

use chrono::DateTime;

use crate::collateral::Period;

/// A quote or its collateral is not valid. The message repeats no text from either.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct InvalidQuote {
    /// A stable name for the reason, such as "expired".
    pub kind: &'static str,
    pub message: String,
}

impl InvalidQuote {
    pub(crate) fn new(kind: &'static str, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    pub(crate) fn too_large(what: &str, size: usize, limit: usize) -> Self {
        Self::new("too-large", format!("the {what} has {size} bytes, but at most {limit} are allowed"))
    }
}

pub(crate) const REVOKED_TCB: &str = "the machine's firmware version is revoked: update the BIOS";
pub(crate) const WRONG_COLLATERAL: &str =
    "the collateral is for another kind of machine: download the collateral for this quote";

/// The library reports errors only as text. Each row has phrases of its pinned version, our kind and our message.
/// The first match counts, so the errors that may repeat text from the input come first.
const REASONS: &[(&[&str], &str, &str)] = &[
    (
        &[
            "Failed to decode TcbInfo",
            "Failed to decode QeIdentity",
            "Failed to parse PCK CRL",
            "Info leaf certificate",
        ],
        "malformed-collateral",
        "the collateral is damaged: download it again",
    ),
    (&["Failed to load root ca"], "root", "the trusted root is not a certificate in DER form"),
    (
        &["root CA CRL"],
        "root-crl-signature",
        "the root did not sign its revocation list: download the collateral again",
    ),
    (
        &["CrlSignature"],
        "pck-crl-signature",
        "the PCK revocation list has an invalid signature: download the collateral again",
    ),
    (
        &["invalid for tcb_info"],
        "tcb-info-signature",
        "the TCB info has an invalid signature: download the collateral again",
    ),
    (
        &["invalid for qe_identity"],
        "qe-identity-signature",
        "the QE identity has an invalid signature: download the collateral again",
    ),
    (
        &["expired", "Expired"],
        "expired",
        "a certificate or the root's revocation list has expired: get a new quote and new collateral",
    ),
    (&["in the future", "NotValidYet"], "not-yet-valid", "a certificate is not yet valid: check the time"),
    (
        &["CertRevoked"],
        "revoked-certificate",
        "a certificate that the quote depends on is revoked: do not trust this machine",
    ),
    (
        &["Fmspc mismatch", "TCB info in the collateral", "QE Identity id/version", "UnknownRevocationStatus"],
        "wrong-collateral",
        WRONG_COLLATERAL,
    ),
    (
        &["certificate chain", "PCK certificate", "issued directly"],
        "certificate",
        "a certificate is forged or damaged, so the chain does not lead to the root: do not trust this quote",
    ),
    (
        &["invalid for qe_report"],
        "qe-report-signature",
        "the machine did not sign the quoting enclave's report: do not trust this quote",
    ),
    (
        &["QE report hash", "QE auth data"],
        "attestation-key",
        "the key that signed the quote is not the quoting enclave's: do not trust this quote",
    ),
    (
        &["ISV enclave report"],
        "quote-signature",
        "the quote's signature does not match its content: do not trust this quote",
    ),
    (&["invalid: Revoked"], "revoked-tcb", REVOKED_TCB),
    (
        &["No matching TCB level", "below minimum", "No TDX module identity"],
        "unknown-tcb",
        "the machine meets none of the collateral's TCB levels: update the BIOS and Intel's DCAP packages",
    ),
    (
        &["QE vendor", "QE MRSIGNER", "QE ISVPRODID", "QE MISCSELECT", "QE ATTRIBUTES", "QE report validation"],
        "quoting-enclave",
        "the quote does not come from Intel's quoting enclave: do not trust it",
    ),
    (&["TDX module identity check"], "tdx-module", "the machine does not run Intel's TDX module: do not trust it"),
    (
        &["Debug mode", "TD profiling"],
        "debug",
        "the enclave runs in debug mode, so its host can read it: start it without debugging",
    ),
    (
        &["TD attributes", "TD migration", "SERVTD_EXT", "SEPT_VE_DISABLE", "MR service TD"],
        "attributes",
        "the guest has unsafe attributes: start it with SEPT_VE_DISABLE, and without migration or a service TD",
    ),
    (
        &["Unsupported DCAP", "Unsupported TEE", "must have version"],
        "malformed-quote",
        "the quote's format is not supported: use SGX version 3, or TDX version 4 or 5, with a P-256 key",
    ),
];

/// Name an error of the library. `names_root` says whether the quote's chain ends with the trusted root.
pub(crate) fn explain(error: &str, names_root: bool, period: &Period, time: u64) -> InvalidQuote {
    let Some(&(_, kind, message)) = REASONS.iter().find(|row| row.0.iter().any(|phrase| error.contains(phrase))) else {
        return InvalidQuote::new(
            "unsupported",
            "the quote or its collateral has content that this release cannot assess",
        );
    };
    let dates = || {
        format!("valid from {} until {}, not at {}", date(period.newest_issue), date(period.first_expiry), date(time))
    };
    match kind {
        "root-crl-signature" | "certificate" if !names_root => InvalidQuote::new(
            "root",
            "the quote comes from another root certificate than the trusted one: do not trust it",
        ),
        "expired" if time >= period.first_expiry => {
            InvalidQuote::new(kind, format!("the collateral has expired ({}): download it again", dates()))
        }
        "not-yet-valid" if time < period.newest_issue => {
            InvalidQuote::new(kind, format!("the collateral is not yet valid ({}): check the time", dates()))
        }
        _ => InvalidQuote::new(kind, message),
    }
}

fn date(seconds: u64) -> String {
    let date = i64::try_from(seconds).ok().and_then(|seconds| DateTime::from_timestamp(seconds, 0));
    date.map_or_else(|| format!("Unix time {seconds}"), |date| date.to_string())
}

/// Treat a panic in a parser as a rejection, so that no input can stop a node.
pub(crate) fn without_panic<T>(work: impl FnOnce() -> Result<T, InvalidQuote> + UnwindSafe) -> Result<T, InvalidQuote> {
    catch_unwind(work)
        .unwrap_or_else(|_| Err(InvalidQuote::new("panic", "the verifier failed on this quote: report this as a bug")))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_panic_is_a_rejection() {
        assert_eq!(super::without_panic::<()>(|| panic!("in a parser")).unwrap_err().kind, "panic");
    }
}
