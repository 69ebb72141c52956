//! A node's Ed25519 identity: its peer ID and its signatures.

use std::io;

use libp2p_identity::{Keypair, PeerId, PublicKey};

use crate::network::StartError;

/// The peer ID that an identity seed yields.
pub fn peer_id(seed: &[u8]) -> Result<PeerId, StartError> {
    Ok(keypair(seed)?.public().to_peer_id())
}

/// Sign a message. The handshake uses the same key, so the message must begin with a tag of its own.
pub fn peer_sign(seed: &[u8], message: &[u8]) -> Result<Vec<u8>, StartError> {
    keypair(seed)?.sign(message).map_err(|error| StartError::System(io::Error::other(error.to_string())))
}

/// Whether a peer has signed a message. An Ed25519 peer ID contains its public key; any other ID fails.
pub fn peer_verify(peer: &PeerId, message: &[u8], signature: &[u8]) -> bool {
    PublicKey::try_decode_protobuf(peer.as_ref().digest())
        .is_ok_and(|key| key.to_peer_id() == *peer && key.verify(message, signature))
}

pub(crate) fn keypair(seed: &[u8]) -> Result<Keypair, StartError> {
    Keypair::ed25519_from_bytes(seed.to_vec()).map_err(|_| StartError::Seed(seed.len()))
}
