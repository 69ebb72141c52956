//! The facts that a valid quote proves.

use dcap_qvl::quote::Report;
use dcap_qvl::{QuoteClaims, TcbStatus};
use noria_crypto::hash::keccak256;

use crate::InvalidQuote;

/// SGX attributes: the enclave is initialised and runs in 64-bit mode.
const REQUIRED_ATTRIBUTES: u8 = 0x01 | 0x04;
/// SGX attributes: access to the provisioning key and the launch key.
const FORBIDDEN_ATTRIBUTES: u8 = 0x10 | 0x20;

/// The kind of enclave, with its number on chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    Sgx = 0,
    Tdx = 1,
}

/// Intel's assessment of a machine's trusted computing base (TCB), with its number on chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Status {
    UpToDate = 0,
    SWHardeningNeeded = 1,
    ConfigurationNeeded = 2,
    ConfigurationAndSWHardeningNeeded = 3,
    OutOfDate = 4,
    OutOfDateConfigurationNeeded = 5,
    TDRelaunchAdvised = 6,
    TDRelaunchAdvisedConfigurationNeeded = 7,
}

/// The content of a valid quote. Times are Unix seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    pub kind: Kind,
    pub status: Status,
    /// `keccak256("noria/code/1" ‖ kind ‖ measurement)`.
    pub code: [u8; 32],
    /// The bytes that the enclave chose.
    pub report_data: [u8; 64],
    /// `keccak256("noria/platform/1" ‖ PPID)`.
    pub platform: [u8; 32],
    /// The lower of the TCB evaluation numbers in the TCB info and the QE identity.
    pub evaluation: u32,
    /// The issue date of the oldest of TCB info, QE identity and PCK revocation list.
    pub issued: u64,
    /// The earliest expiry of any certificate or piece of collateral.
    pub expires: u64,
    /// MRENCLAVE for SGX. For TDX, MRTD and the four RTMRs, because MRTD covers only the guest's firmware.
    pub measurement: Vec<u8>,
    /// Intel's security advisories that apply to the machine.
    pub advisories: Vec<String>,
}

impl Claims {
    pub(crate) fn new(verified: QuoteClaims, issued: u64) -> Result<Self, InvalidQuote> {
        let (kind, measurement, report_data) = identify(&verified.report)?;
        Ok(Self {
            kind,
            status: status(verified.tcb.status)?,
            code: keccak256(&[b"noria/code/1".as_slice(), &[kind as u8], &measurement].concat()).0,
            report_data,
            platform: keccak256(&[b"noria/platform/1".as_slice(), &verified.platform.pck.ppid].concat()).0,
            evaluation: verified.tcb.eval_data_number,
            issued,
            expires: verified.earliest_expiration_date,
            measurement,
            advisories: verified.tcb.advisory_ids,
        })
    }
}

/// Return the kind, the measurement and the report data.
fn identify(report: &Report) -> Result<(Kind, Vec<u8>, [u8; 64]), InvalidQuote> {
    let guest = match report {
        Report::SgxEnclave(enclave) => {
            // MRENCLAVE does not cover the attributes. In 32-bit mode the same bytes are another program.
            if enclave.attributes[0] & (REQUIRED_ATTRIBUTES | FORBIDDEN_ATTRIBUTES) != REQUIRED_ATTRIBUTES {
                let message = "the enclave is not an ordinary 64-bit enclave: start the unmodified image";
                return Err(InvalidQuote::new("attributes", message));
            }
            return Ok((Kind::Sgx, enclave.mr_enclave.to_vec(), enclave.report_data));
        }
        Report::TD10(guest) => guest,
        Report::TD15(guest) => &guest.base,
        Report::TD15Ex(guest) => &guest.base.base,
    };
    let registers = [guest.mr_td, guest.rt_mr0, guest.rt_mr1, guest.rt_mr2, guest.rt_mr3];
    Ok((Kind::Tdx, registers.concat(), guest.report_data))
}

fn status(status: TcbStatus) -> Result<Status, InvalidQuote> {
    Ok(match status {
        TcbStatus::UpToDate => Status::UpToDate,
        TcbStatus::SWHardeningNeeded => Status::SWHardeningNeeded,
        TcbStatus::ConfigurationNeeded => Status::ConfigurationNeeded,
        TcbStatus::ConfigurationAndSWHardeningNeeded => Status::ConfigurationAndSWHardeningNeeded,
        TcbStatus::OutOfDate => Status::OutOfDate,
        TcbStatus::OutOfDateConfigurationNeeded => Status::OutOfDateConfigurationNeeded,
        TcbStatus::TDRelaunchAdvised => Status::TDRelaunchAdvised,
        TcbStatus::TDRelaunchAdvisedConfigurationNeeded => Status::TDRelaunchAdvisedConfigurationNeeded,
        TcbStatus::Revoked => return Err(InvalidQuote::new("revoked-tcb", crate::errors::REVOKED_TCB)),
    })
}
