//! The roots and the clock against which certificates are checked.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::time_provider::{DefaultTimeProvider, TimeProvider};
use rustls::{ClientConfig, RootCertStore};

use crate::FetchError;

/// A TLS configuration that sessions can share.
pub struct Trust(pub(crate) Arc<ClientConfig>);

#[derive(Debug)]
struct Clock(Option<u64>);

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        self.0.map(Duration::from_secs).map(UnixTime::since_unix_epoch).or_else(|| DefaultTimeProvider.current_time())
    }
}

impl Trust {
    /// Trusts the release's roots and `extra_roots` (PEM), at a Unix time or by the system's clock.
    pub fn new(extra_roots: &[u8], time: Option<u64>) -> Result<Self, FetchError> {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(extra_roots) {
            roots.add(certificate.map_err(|_| FetchError::Roots)?).map_err(|_| FetchError::Roots)?;
        }
        if roots.is_empty() && !extra_roots.is_empty() {
            return Err(FetchError::Roots);
        }
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        #[expect(deprecated, reason = "ring has no post-quantum key exchange, which public pages do not need")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = ClientConfig::builder_with_details(provider, Arc::new(Clock(time)))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        // A resumed session would skip the certificate check, and its ticket would identify the reporter.
        config.resumption = Resumption::disabled();
        Ok(Self(Arc::new(config)))
    }
}
