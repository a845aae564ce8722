//! The client of a bucket, with the keys that their file has now.
//!
//! Invariant: only the keys follow the file, so a backup never continues in another store. While the file is missing or incomplete, as when it
//! is being written, the last keys stay.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clinch_types::text;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use tokio::sync::Mutex;

use super::failure::first_cause;
use super::settings::{Settings, Variables};
use crate::target::variables::assignment;

/// Sends requests with one set of keys.
pub(super) struct Client {
    /// Sends a checksum with each file, which a bucket with Object Lock demands.
    pub(super) store: AmazonS3,
    /// Sends none, unless a variable asks for one.
    pub(super) plain: AmazonS3,
    pub(super) settings: Settings,
    /// Whether a request with these keys has succeeded.
    pub(super) is_accepted: AtomicBool,
}

impl Client {
    fn new(settings: Settings) -> Result<Arc<Self>, String> {
        // reqwest takes the provider of the process. An error means that the program has chosen one.
        #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
        let _is_chosen = rustls::crypto::ring::default_provider().install_default();
        let unusable = |error| {
            let cause = settings.shown(&first_cause(&error));
            format!(
                "S3 cannot be used: {cause}. Check the AWS_* variables, and the package ca-certificates or SSL_CERT_FILE"
            )
        };
        let build = |builder: AmazonS3Builder| builder.build().map_err(unusable);
        let mut builder = settings.builder();
        if builder.get_config_value(&AmazonS3ConfigKey::Checksum).is_none() {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        Ok(Arc::new(Self {
            store: build(builder)?,
            plain: build(settings.builder())?,
            settings,
            is_accepted: AtomicBool::new(false),
        }))
    }
}

/// See the module.
pub(super) struct Keys {
    /// The variables that the file overrides.
    given: Variables,
    file: Option<PathBuf>,
    client: Mutex<Arc<Client>>,
}

impl Keys {
    /// Also returns the settings at this moment.
    pub(super) fn open(
        place: &str,
        given: Variables,
        file: Option<&Path>,
    ) -> Result<(Self, Settings), String> {
        let read = |file: &Path| {
            parse(std::fs::read(file)).map_err(|error| format!("backup.keys {}: {error}", file.display()))
        };
        let lines = file.map(read).transpose()?.unwrap_or_default();
        let settings = Settings::new(place, [given.clone(), lines].concat())?;
        let keys = Self {
            given,
            file: file.map(Path::to_owned),
            client: Mutex::new(Client::new(settings.clone())?),
        };
        Ok((keys, settings))
    }

    /// Whether a later request may have other keys.
    pub(super) fn may_change(&self, client: &Client) -> bool {
        self.file.is_some() || client.settings.uses_role()
    }

    /// The client for the next request.
    pub(super) async fn client(&self) -> Arc<Client> {
        let mut client = self.client.lock().await;
        if let Some(file) = &self.file
            && let Ok(lines) = parse(tokio::fs::read(file).await)
            && let Some(renewed) = client.settings.with_new_keys(&self.given, lines)
            && let Ok(renewed) = Client::new(renewed)
        {
            *client = renewed;
        }
        client.clone()
    }
}

/// A missing file has no variables.
fn parse(read: io::Result<Vec<u8>>) -> io::Result<Variables> {
    let bytes = match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        other => other?,
    };
    Ok(text::decode(&bytes)?
        .split(['\n', '\r'])
        .filter_map(assignment)
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect())
}
