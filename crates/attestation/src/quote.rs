//! The framing of a quote: its length fields and its certificate chain.

use dcap_qvl::intel;
use dcap_qvl::quote::{AuthData, Quote};

use crate::errors::without_panic;
use crate::{InvalidQuote, Kind};

/// The maximum size of a quote. Real quotes have about 5,000 bytes.
pub const MAX_QUOTE_BYTES: usize = 8 << 10;
/// The PCK certificate, its issuer and the root. More would give the path search more signatures to try.
const MAX_CERTIFICATES: usize = 3;

const HEADER_BYTES: usize = 48;
const SGX_REPORT_BYTES: usize = 384;
const TDX_REPORT_BYTES: usize = 584;
/// A type (2 bytes) and a length (4).
const PREFIX_BYTES: usize = 6;
/// The signature, its key, the QE report, its signature, and the length of the authentication data.
const SIGNATURE_BYTES: usize = 64 + 64 + SGX_REPORT_BYTES + 64 + 2;
const CERTIFICATE_CHAIN_TYPE: u16 = 5;
const QE_REPORT_TYPE: u16 = 6;

const SERVICE_REMEDY: &str =
    "restart the quote service (aesmd for SGX, qgsd for TDX) and check the PCCS setting in /etc/sgx_default_qcnl.conf";

/// A quote with correct framing. No signature has been checked.
pub(crate) struct Parsed {
    pub quote: Quote,
    /// One to three certificates (DER), beginning with the PCK certificate.
    pub chain: Vec<Vec<u8>>,
}

impl Parsed {
    /// Return the description of the machine in its PCK certificate.
    pub fn machine(&self) -> Result<intel::PckExtension, InvalidQuote> {
        intel::parse_pck_extension(&self.chain[0]).map_err(|_| malformed("its PCK certificate is unreadable"))
    }
}

/// What a quote says about its machine, without verification. It selects the collateral to download.
pub struct Origin {
    pub kind: Kind,
    /// Intel's number for the processor family and platform type.
    pub fmspc: [u8; 6],
    /// The issuer of the PCK certificate: "processor" or "platform".
    pub authority: &'static str,
    /// The last certificate of the chain (DER).
    pub root: Vec<u8>,
}

/// Read where a quote claims to come from.
pub fn origin(quote: &[u8]) -> Result<Origin, InvalidQuote> {
    without_panic(|| {
        let mut parsed = parse(quote)?;
        Ok(Origin {
            kind: if parsed.quote.header.is_sgx() { Kind::Sgx } else { Kind::Tdx },
            fmspc: parsed.machine()?.fmspc,
            authority: intel::pck_ca(&parsed.chain[0]).map_err(|_| malformed("its issuer is unknown"))?.as_id_str(),
            root: parsed.chain.pop().unwrap_or_default(),
        })
    })
}

/// Remove the zeros with which quote services fill their buffers. Any other input is returned unchanged.
pub fn trim(quote: &[u8]) -> &[u8] {
    match declared_length(quote).ok().and_then(|length| quote.split_at_checked(length)) {
        Some((content, padding)) if padding.iter().all(|&byte| byte == 0) => content,
        _ => quote,
    }
}

pub(crate) fn parse(bytes: &[u8]) -> Result<Parsed, InvalidQuote> {
    if bytes.is_empty() {
        return Err(InvalidQuote::new("empty", format!("the quote is empty: {SERVICE_REMEDY}")));
    }
    if bytes.len() > MAX_QUOTE_BYTES {
        return Err(InvalidQuote::too_large("quote", bytes.len(), MAX_QUOTE_BYTES));
    }
    if declared_length(bytes)? > bytes.len() {
        return Err(truncated(bytes));
    }
    let quote = Quote::parse(bytes).map_err(|_| malformed("its type and length fields contradict each other"))?;
    let surplus = bytes.len() - used_length(&quote)?;
    if surplus > 0 {
        let message = format!("the quote has {surplus} bytes after its last field: use the original quote");
        return Err(InvalidQuote::new("trailing-bytes", message));
    }
    let chain = match quote.inner_cert_type() {
        CERTIFICATE_CHAIN_TYPE => {
            intel::extract_cert_chain(&quote).map_err(|_| malformed("its certificates are not PEM"))?
        }
        _ => Vec::new(),
    };
    match chain.len() {
        0 => Err(InvalidQuote::new("no-certificates", format!("the quote contains no certificates: {SERVICE_REMEDY}"))),
        1..=MAX_CERTIFICATES => Ok(Parsed { quote, chain }),
        count => Err(InvalidQuote::new(
            "too-many-certificates",
            format!(
                "the quote has {count} certificates, but at most {MAX_CERTIFICATES} are allowed: use the original quote"
            ),
        )),
    }
}

/// Return the length that the outermost length field gives.
fn declared_length(quote: &[u8]) -> Result<usize, InvalidQuote> {
    let number = |offset: usize| {
        let bytes = quote.get(offset..).and_then(<[u8]>::first_chunk).ok_or_else(|| truncated(quote))?;
        Ok::<_, InvalidQuote>(u32::from_le_bytes(*bytes) as usize)
    };
    let signed = match number(0)? & 0xffff {
        3 => HEADER_BYTES + SGX_REPORT_BYTES,
        4 if number(4)? == 0 => HEADER_BYTES + SGX_REPORT_BYTES,
        4 => HEADER_BYTES + TDX_REPORT_BYTES,
        5 => number(HEADER_BYTES + 2)?.saturating_add(HEADER_BYTES + PREFIX_BYTES),
        version => return Err(malformed(&format!("its version is {version}, not 3, 4 or 5"))),
    };
    Ok(number(signed)?.saturating_add(signed + 4))
}

/// Return the number of bytes that the library has read. It ignores surplus bytes at each level of nesting.
fn used_length(quote: &Quote) -> Result<usize, InvalidQuote> {
    let variable = match &quote.auth_data {
        AuthData::V3(data) => data.qe_auth_data.data.len(),
        AuthData::V4(data) if data.certification_data.cert_type == QE_REPORT_TYPE => {
            PREFIX_BYTES + data.qe_report_data.qe_auth_data.data.len()
        }
        AuthData::V4(_) => return Err(malformed("it has no report of the quoting enclave")),
    };
    Ok(quote.signed_length() + 4 + SIGNATURE_BYTES + variable + PREFIX_BYTES + quote.inner_cert_data().len())
}

fn truncated(quote: &[u8]) -> InvalidQuote {
    InvalidQuote::new("truncated", format!("the quote is truncated after {} bytes: use the whole quote", quote.len()))
}

fn malformed(reason: &str) -> InvalidQuote {
    InvalidQuote::new("malformed-quote", format!("this is not an SGX or TDX quote: {reason}"))
}
