//! HPKE (RFC 9180) in base mode, which sends a job key to an enclave and a question to the owner of a data set.

use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256 as X25519;
use hpke::{Deserializable, Kem, OpModeR, OpModeS, Serializable};
use noria_crypto::{Address, B256};
use zeroize::Zeroizing;

use crate::sealing::{JobKey, SealError};

/// The encapsulated key (32 bytes), the encrypted job key (32) and the tag (16).
pub type WrappedKey = [u8; 80];

/// The only use that a wrapped key allows.
#[derive(Clone, Copy, Debug)]
pub struct Recipient {
    /// The chain.
    pub genesis_root: B256,
    /// The job's number.
    pub job: u64,
    /// The enclave.
    pub signer: Address,
    /// The program that may read the job's inputs.
    pub program: B256,
}

impl Recipient {
    fn info(&self) -> Vec<u8> {
        let job = self.job.to_be_bytes();
        [&b"noria/job-key/1"[..], &self.genesis_root.0, &job, self.signer.as_slice(), &self.program.0].concat()
    }
}

/// Encrypts a job key to an enclave's public seal key.
///
/// # Errors
/// [`SealError::SealKey`] if the seal key is unusable.
pub fn wrap(key: &JobKey, seal_key: &[u8], recipient: &Recipient) -> Result<WrappedKey, SealError> {
    Ok(seal(seal_key, &recipient.info(), key.secret())?.try_into().expect("a job key has 32 bytes"))
}

/// Encrypts `text` to a public key. Returns the encapsulated key (32 bytes), the encrypted text and the tag (16).
///
/// # Errors
/// [`SealError::SealKey`] if the public key is unusable.
pub fn seal(public: &[u8], info: &[u8], text: &[u8]) -> Result<Vec<u8>, SealError> {
    let public = Deserializable::from_bytes(public).map_err(|_| SealError::SealKey)?;
    let seal = hpke::single_shot_seal::<ChaCha20Poly1305, HkdfSha256, X25519>;
    let (encapsulated, encrypted) = seal(&OpModeS::Base, &public, info, text, &[]).map_err(|_| SealError::SealKey)?;
    Ok([&encapsulated.to_bytes()[..], &encrypted].concat())
}

/// A private X25519 key. It is on the heap, so that moves leave no copies, and is erased when dropped.
pub struct SealKey(Box<<X25519 as Kem>::PrivateKey>);

impl SealKey {
    /// Creates a random key.
    #[must_use]
    pub fn generate() -> Self {
        Self(Box::new(X25519::gen_keypair().0))
    }

    /// Takes 32 uniformly random bytes.
    #[must_use]
    pub fn new(secret: &[u8; 32]) -> Self {
        Self(Box::new(Deserializable::from_bytes(secret).expect("any 32 bytes are a key")))
    }

    /// The public key.
    #[must_use]
    pub fn public(&self) -> [u8; 32] {
        X25519::sk_to_pk(&self.0).to_bytes().into()
    }

    /// Reverses [`wrap`]. Returns `None` if the job key was wrapped for another seal key or recipient.
    #[must_use]
    pub fn open(&self, wrapped: &WrappedKey, recipient: &Recipient) -> Option<JobKey> {
        Zeroizing::new(self.unseal(&recipient.info(), wrapped)?).as_slice().try_into().ok().map(JobKey::new)
    }

    /// Reverses [`seal`]. Returns `None` if the bytes were changed, or sealed for another key or `info`.
    #[must_use]
    pub fn unseal(&self, info: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (encapsulated, encrypted) = sealed.split_at_checked(32)?;
        let open = hpke::single_shot_open::<ChaCha20Poly1305, HkdfSha256, X25519>;
        open(&OpModeR::Base, &self.0, &Deserializable::from_bytes(encapsulated).ok()?, info, encrypted, &[]).ok()
    }
}
