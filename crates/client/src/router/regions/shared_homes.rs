//! The routers of a region share what the first region has said about keys in a third one.
//!
//! The owner of the key's shard in their own region remembers it in memory. So only the first call from a region asks the first region.
//! Invariant: these grants are hints. If one is lost or late, a call takes one more round trip.
//! Not here: following a key (`homes`).

use std::time::Duration;

use bytes::Bytes;
use clinch_transport::Class;
use clinch_types::codec::CodecError;
use clinch_types::{Grant, Homes, RegionId, Target, codec, kind};
use tokio::time::Instant;

use crate::router::Router;
use crate::router::request::encode;

/// Timeout of a request to the owner in the same region, which has just answered the call.
const SHARE_MAX: Duration = Duration::from_secs(1);

/// Whether the routers of region `here` would need the first region to find a key in `home`.
pub(crate) fn is_third(homes: &Homes, here: RegionId, home: RegionId) -> bool {
    here != homes.first && home != homes.first && home != here
}

impl Router {
    /// Passes on the grant of a key, if there is one. Returns the newest one that region `here` knows.
    pub(crate) async fn share_home(
        &self,
        here: RegionId,
        (target, key): (&Target, u128),
        grant: Option<Grant>,
        deadline: Instant,
    ) -> Option<Grant> {
        let shard = self.inner.known.shard_in(target, Some(here))?;
        let keeper = self.pick(shard, 0)?;
        if self
            .inner
            .local
            .as_ref()
            .is_some_and(|local| local.node() == keeper)
        {
            return self.inner.homes.get(key);
        }
        let (transport, body) = (&self.inner.transport, encode(&(key, grant)));
        // The call needs the other half.
        let timeout = SHARE_MAX.min(deadline.saturating_duration_since(Instant::now()) / 2);
        let answer = transport.call(keeper, Class::Control, kind::HOME, body, timeout);
        codec::decode(&answer.await.ok()?).ok()?
    }

    /// Answers a request of [`kind::HOME`].
    ///
    /// # Errors
    /// When the request cannot be decoded.
    pub fn answer_home(&self, request: &[u8]) -> Result<Bytes, CodecError> {
        let (key, grant): (u128, Option<Grant>) = codec::decode(request)?;
        if let Some(grant) = grant {
            self.inner.homes.learn(key, grant);
        }
        Ok(encode(&self.inner.homes.get(key)))
    }
}
