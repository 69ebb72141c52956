//! Names the components that make a machine out of date.

use dcap_qvl::{QeIdentity, SvnComponent, SvnShortfall, TcbInfo, TcbStatus};

use crate::collateral::{Collateral, malformed};
use crate::errors::{WRONG_COLLATERAL, without_panic};
use crate::{InvalidQuote, quote};

/// The position of ISVSVN in an SGX report.
const VERSION_OFFSET: usize = 258;
const BIOS: &str = "update the BIOS";
const PACKAGES: &str = "update Intel's DCAP packages";

/// Return one sentence for each component that keeps the machine from the nearest current TCB level.
///
/// This is advice for the machine's operator. It checks no signature and no date.
pub fn outdated_components(quote: &[u8], collateral: &[u8]) -> Result<Vec<String>, InvalidQuote> {
    without_panic(|| {
        let parsed = quote::parse(quote)?;
        let machine = parsed.machine()?;
        let collateral = Collateral::decode(collateral)?;
        let info: TcbInfo =
            serde_json::from_str(collateral.tcb_info).map_err(|_| malformed("its TCB info is unreadable"))?;
        let identity: QeIdentity =
            serde_json::from_str(collateral.qe_identity).map_err(|_| malformed("its QE identity is unreadable"))?;
        let guest = parsed.quote.report.as_td10().map(|report| &report.tee_tcb_svn);
        let fmspc = machine.fmspc.map(|byte| format!("{byte:02x}")).concat();
        if !info.fmspc.eq_ignore_ascii_case(&fmspc) || (info.id == "TDX") != guest.is_some() {
            return Err(InvalidQuote::new("wrong-collateral", WRONG_COLLATERAL));
        }

        let levels = info.tcb_levels.iter().filter(|level| is_current(level.tcb_status));
        let gaps = levels.filter_map(|level| level.shortfalls(&machine.cpu_svn, machine.pce_svn, guest).ok());
        let mut shortfalls = gaps.min_by_key(Vec::len).unwrap_or_default();
        shortfalls.extend(guest.and_then(|versions| module_shortfall(&info, versions)));
        Ok(shortfalls.iter().map(describe).chain(quoting_enclave(&identity, parsed.quote.qe_report())).collect())
    })
}

fn is_current(status: TcbStatus) -> bool {
    !matches!(status, TcbStatus::OutOfDate | TcbStatus::OutOfDateConfigurationNeeded | TcbStatus::Revoked)
}

fn module_shortfall(info: &TcbInfo, versions: &[u8; 16]) -> Option<SvnShortfall> {
    let levels = &info.tdx_module_identity(versions).ok()??.tcb_levels;
    levels.iter().filter(|level| is_current(level.tcb_status)).min_by_key(|level| level.tcb.isvsvn)?.shortfall(versions)
}

fn quoting_enclave(identity: &QeIdentity, report: &[u8; 384]) -> Option<String> {
    let has = u16::from_le_bytes([report[VERSION_OFFSET], report[VERSION_OFFSET + 1]]);
    let levels = identity.tcb_levels.iter().filter(|level| is_current(level.tcb_status));
    let needs = levels.map(|level| level.tcb.isvsvn).min()?;
    (has < needs).then(|| sentence("the quoting enclave", has, needs, PACKAGES))
}

/// The names follow the labels that Intel's TCB info gives to these positions.
fn describe(shortfall: &SvnShortfall) -> String {
    let say = |name: &str, remedy: &str| sentence(name, shortfall.have, shortfall.needs, remedy);
    let microcode = "update the BIOS or the system's microcode package";
    match shortfall.component {
        SvnComponent::Sgx(0) => say("the microcode", BIOS),
        SvnComponent::Sgx(1) => say("the late microcode update for SGX", microcode),
        SvnComponent::Sgx(7) => say("the loader of the TDX module (SEAMLDR)", BIOS),
        SvnComponent::Sgx(index) => say(&format!("SGX firmware component {}", index + 1), BIOS),
        SvnComponent::PceSvn => say("the provisioning certification enclave", PACKAGES),
        SvnComponent::Tdx(0 | 1) | SvnComponent::TdxModuleIsvSvn => {
            say("the TDX module", "update it and restart the guest")
        }
        SvnComponent::Tdx(2) => say("the late microcode update for TDX", microcode),
        SvnComponent::Tdx(index) => say(&format!("TDX firmware component {}", index + 1), BIOS),
    }
}

fn sentence(name: &str, has: u16, needs: u16, remedy: &str) -> String {
    format!("{name} has version {has} but needs version {needs}: {remedy}")
}
