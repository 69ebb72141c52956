//! The compact collateral: an RLP list of seven byte strings.

use alloy_rlp::Header;
use chrono::DateTime;
use dcap_qvl::QuoteCollateralV3;
use serde::Deserialize;
use x509_cert::der::{self, AnyRef, Decode, SliceReader};
use x509_cert::time::Time;

use crate::InvalidQuote;

/// The maximum size of the collateral. Intel's lists grow: Ice Lake's had 8 KB in 2023 and 15 KB in 2026.
pub const MAX_COLLATERAL_BYTES: usize = 48 << 10;
/// Intel's documents nest six levels deep. The RLP list is flat, and the DER parsers follow fixed schemas.
const MAX_JSON_DEPTH: usize = 16;
/// Items in one array or object. Intel lists a few dozen advisories, which the library merges in quadratic time.
const MAX_JSON_ITEMS: usize = 256;

/// Intel's signed statements about a family of machines, in the order of the list.
pub(crate) struct Collateral<'a> {
    root_crl: &'a [u8],
    pck_crl: &'a [u8],
    signing_certificate: &'a [u8],
    pub tcb_info: &'a str,
    tcb_info_signature: &'a [u8; 64],
    pub qe_identity: &'a str,
    qe_identity_signature: &'a [u8; 64],
}

/// The dates of the TCB info, the QE identity and the PCK revocation list, in Unix seconds.
pub(crate) struct Period {
    pub oldest_issue: u64,
    pub newest_issue: u64,
    pub first_expiry: u64,
}

impl<'a> Collateral<'a> {
    pub fn decode(bytes: &'a [u8]) -> Result<Self, InvalidQuote> {
        if bytes.len() > MAX_COLLATERAL_BYTES {
            return Err(InvalidQuote::too_large("collateral", bytes.len(), MAX_COLLATERAL_BYTES));
        }
        let items = split(bytes).ok_or_else(|| malformed("it is not an RLP list of seven byte strings"))?;
        Ok(Self {
            root_crl: items[0],
            pck_crl: items[1],
            signing_certificate: items[2],
            tcb_info: document(items[3])?,
            tcb_info_signature: signature(items[4])?,
            qe_identity: document(items[5])?,
            qe_identity_signature: signature(items[6])?,
        })
    }

    /// Return the library's form of the collateral.
    pub fn expand(&self) -> QuoteCollateralV3 {
        let signer = pem::encode(&pem::Pem::new("CERTIFICATE", self.signing_certificate));
        QuoteCollateralV3 {
            // The library checks the PCK revocation list with the chain in the quote.
            pck_crl_issuer_chain: String::new(),
            root_ca_crl: self.root_crl.to_vec(),
            pck_crl: self.pck_crl.to_vec(),
            tcb_info_issuer_chain: signer.clone(),
            tcb_info: self.tcb_info.to_owned(),
            tcb_info_signature: self.tcb_info_signature.to_vec(),
            qe_identity_issuer_chain: signer,
            qe_identity: self.qe_identity.to_owned(),
            qe_identity_signature: self.qe_identity_signature.to_vec(),
            pck_certificate_chain: None,
        }
    }

    /// Read the dates. The library's earliest issue date is of no use, because it includes the certificates.
    pub fn period(&self) -> Result<Period, InvalidQuote> {
        let tcb = document_dates(self.tcb_info).ok_or_else(|| malformed("its TCB info is unreadable"))?;
        let qe = document_dates(self.qe_identity).ok_or_else(|| malformed("its QE identity is unreadable"))?;
        let crl = crl_dates(self.pck_crl).map_err(|_| malformed("its PCK revocation list is unreadable"))?;
        Ok(Period {
            oldest_issue: tcb.0.min(qe.0).min(crl.0),
            newest_issue: tcb.0.max(qe.0).max(crl.0),
            first_expiry: tcb.1.min(qe.1).min(crl.1),
        })
    }
}

fn split(mut bytes: &[u8]) -> Option<[&[u8]; 7]> {
    let mut list = Header::decode_bytes(&mut bytes, true).ok()?;
    let mut items: [&[u8]; 7] = Default::default();
    for item in &mut items {
        *item = Header::decode_bytes(&mut list, false).ok()?;
    }
    (bytes.is_empty() && list.is_empty()).then_some(items)
}

fn signature(bytes: &[u8]) -> Result<&[u8; 64], InvalidQuote> {
    bytes.try_into().map_err(|_| malformed("a signature does not have 64 bytes"))
}

/// Bound the shape of a JSON text before any parser sees it, because a stack overflow cannot be caught.
fn document(bytes: &[u8]) -> Result<&str, InvalidQuote> {
    let (mut depth, mut in_string, mut escaped) = (0, false, false);
    let mut items = [1; MAX_JSON_DEPTH + 1];
    for byte in bytes {
        match byte {
            _ if escaped => escaped = false,
            b'"' => in_string = !in_string,
            _ if in_string => escaped = *byte == b'\\',
            b'[' | b'{' if depth == MAX_JSON_DEPTH => {
                let message = format!("the collateral nests more than {MAX_JSON_DEPTH} levels: download it again");
                return Err(InvalidQuote::new("too-deep", message));
            }
            b'[' | b'{' => {
                depth += 1;
                items[depth] = 1;
            }
            b',' if items[depth] == MAX_JSON_ITEMS => {
                let message = format!("the collateral lists more than {MAX_JSON_ITEMS} items: download it again");
                return Err(InvalidQuote::new("too-large", message));
            }
            b',' => items[depth] += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    str::from_utf8(bytes).map_err(|_| malformed("a document is not UTF-8"))
}

/// Return the dates of issue and expiry of a TCB info or a QE identity.
fn document_dates(text: &str) -> Option<(u64, u64)> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Dates {
        issue_date: String,
        next_update: String,
    }
    let seconds = |date: &str| u64::try_from(DateTime::parse_from_rfc3339(date).ok()?.timestamp()).ok();
    let dates: Dates = serde_json::from_str(text).ok()?;
    Some((seconds(&dates.issue_date)?, seconds(&dates.next_update)?))
}

/// Return the dates of issue and expiry of a revocation list, without decoding its entries.
fn crl_dates(crl: &[u8]) -> der::Result<(u64, u64)> {
    let signed = AnyRef::decode(&mut SliceReader::new(AnyRef::from_der(crl)?.value())?)?;
    let mut fields = SliceReader::new(signed.value())?;
    for _skipped in ["version", "signature algorithm", "issuer"] {
        AnyRef::decode(&mut fields)?;
    }
    let mut seconds = || Time::decode(&mut fields).map(|time| time.to_unix_duration().as_secs());
    Ok((seconds()?, seconds()?))
}

pub(crate) fn malformed(reason: &str) -> InvalidQuote {
    InvalidQuote::new("malformed-collateral", format!("the collateral is damaged ({reason}): download it again"))
}
