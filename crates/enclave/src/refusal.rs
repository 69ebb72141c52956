//! The reasons why the worker refuses a request. They carry no data, so they cannot reveal any.

/// A refused request. Nothing is signed for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Refusal {
    #[error("the request is not in the enclave's format; use a node and an enclave of the same release")]
    Malformed,
    #[error("the enclave already works for another miner or chain; restart it")]
    OtherMiner,
    #[error(
        "the quote service gave no usable quote; restart aesmd (SGX) or qgsd (TDX) and check the PCCS setting in \
         /etc/sgx_default_qcnl.conf"
    )]
    NoQuote,
    #[error("the enclave runs only the programs in its image; use a runtime that the image contains")]
    Program,
    #[error("the job key is wrapped for another enclave, job or seal key; request a new attestation and send it again")]
    KeyInvalid,
    #[error("the enclave has wiped the job key that this message carried; wrap the key again")]
    KeySpent,
    #[error("the enclave has received too many job keys; retry after its next quote")]
    Full,
    #[error("the enclave has no key of this job that opens the unit; send the job key again")]
    KeyMissing,
    #[error("the enclave has already started this unit 3 times; run it on another miner")]
    Starts,
    #[error(
        "the input is not a sealed unit of at most 16 parts and 96 MiB, or its folder is invalid; seal it with the job \
         key, or split the work"
    )]
    Input,
    #[error("the enclave has no fetch in this slot; start the fetch again")]
    NoFetch,
    #[error("the enclave does not know its chain yet; request a quote first")]
    NoChain,
}

impl Refusal {
    /// The name in a `REFUSED` frame.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::OtherMiner => "other-miner",
            Self::NoQuote => "no-quote",
            Self::Program => "program",
            Self::KeyInvalid => "key-invalid",
            Self::KeySpent => "key-spent",
            Self::Full => "full",
            Self::KeyMissing => "key-missing",
            Self::Starts => "starts",
            Self::Input => "input",
            Self::NoFetch => "no-fetch",
            Self::NoChain => "no-chain",
        }
    }
}
