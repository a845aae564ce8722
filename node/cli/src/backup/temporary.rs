//! A backup that a command takes only to read one moment of the cluster.
//!
//! Invariant: the cluster does not learn of it. Its status would show a recent backup that does not exist.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use bytes::Bytes;
use clinch_backup::protocol::{self, Problem, Request};
use clinch_backup::target::Folder;
use clinch_backup::{BackupOptions, Error, Event, Gateway, USUAL_RATES};
use clinch_gateway::BoxFuture;

use super::Http;
use super::shown::Shown;
use crate::exit::Outcome;
use crate::remote::Remote;
use clinch_server::SystemClock;

struct Unrecorded(Http);

impl Gateway for Unrecorded {
    fn post(&self, path: &'static str, message: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        let done = match protocol::decode(message.clone()) {
            Ok((Request::Stored(..), _)) => protocol::encode(&Ok::<(), Problem>(()), &[]),
            // The files are not kept, so the shards may keep their patches.
            Ok((Request::Unpatch { .. }, _)) => protocol::encode(&Ok::<Option<()>, Problem>(None), &[]),
            _ => return self.0.post(path, message),
        };
        Box::pin(async { done.map_err(|error| Error::Refused(error.to_string())) })
    }
}

/// Stores one cut in an empty folder. Returns its name as a target.
pub(crate) async fn take(remote: &Remote, folder: &Path) -> Outcome<String> {
    std::fs::set_permissions(folder, Permissions::from_mode(0o700))?;
    let (gateway, target, shown) = (
        Unrecorded(Http(remote.client()?)),
        Folder::new(folder.to_owned()),
        Shown::new(false),
    );
    let options = BackupOptions {
        follows: false,
        every: None,
        keep: None,
        thin: Vec::new(),
        is_full: false,
        without: Vec::new(),
        bytes_per_second: USUAL_RATES,
        patience: remote.timeout(),
        random: 0,
        clock: &SystemClock,
        checks_time: false,
    };
    let report = |event: Event<'_>| match event {
        Event::Stored { .. } => {}
        other => shown.event(other),
    };
    Box::pin(clinch_backup::back_up(&gateway, &target, &options, &report)).await?;
    Ok(folder.display().to_string())
}
