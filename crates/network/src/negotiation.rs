//! Lazy protocol negotiation, with which a request takes one round trip instead of two.
//!
//! A stream's first data travels with the name of its protocol. A peer that lacks the protocol rejects the name,
//! and hands nothing to its application. The rejection then arrives as an error of the first read, after which
//! the stream must not be used. libp2p has one setting for all streams, so this also holds for pings and relays.

use std::error::Error;
use std::{io, iter};

use libp2p_core::upgrade::{NegotiationError, Version};

pub const VERSION: Version = Version::V1Lazy;

/// An error and all its causes, the innermost last.
pub fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    iter::successors(Some(error), |&error| error.source())
}

/// Whether a stream has failed because the peer rejected its protocol. A stream that merely ends is not rejected.
pub fn is_rejection(error: &(dyn Error + 'static)) -> bool {
    causes(error)
        .filter_map(|cause| cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref::<NegotiationError>())
        .any(|cause| matches!(cause, NegotiationError::Failed))
}
