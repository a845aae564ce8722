//! A backup in a bucket of S3, or of a store that speaks its protocol.
//!
//! Each file is one conditional `PUT`, so no unfinished upload stays behind, and no file is replaced. Until the bucket has answered
//! once, a failure is reported at once: the settings are probably wrong. Afterwards a request is repeated for [`OUTAGE_MAX`].
//! Not here: the variables (`settings`), the renewal of keys (`keys`), and the words of an error (`failure`).

mod container_token;
mod failure;
mod keys;
mod settings;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use clinch_types::WallMs;
use futures_util::future::BoxFuture;
use futures_util::{TryFutureExt as _, TryStreamExt as _};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{ObjectStore as _, ObjectStoreExt as _, PutMode};
use tokio::time::Instant;

use self::failure::Failure;
use self::keys::{Client, Keys};
use self::settings::{SINGLE_WRITER, Settings, Variables};
use super::{FILE_MAX, Listed, Target};

/// How long the store may send nothing.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// The slowest upload that is waited for, in bytes a second. The progress of an upload is not known, so its length decides its timeout.
const UPLOAD_RATE_MIN: u64 = 32 << 10;
/// How long a request is repeated after its first failure.
const OUTAGE_MAX: Duration = Duration::from_secs(180);
/// The same, before the first answer.
const FIRST_OUTAGE_MAX: Duration = Duration::from_secs(1);
/// The pause between two attempts doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The file that shows whether the store honours `If-None-Match`. It stays, because the keys may not be allowed to delete.
const PROBE: &str = "probe";

/// The files below a prefix in a bucket.
pub struct Bucket {
    keys: Keys,
    refuses_checksums: AtomicBool,
    /// Whether the store may ignore `If-None-Match`, so that each name is looked up before it is written.
    looks_first: AtomicBool,
    settings: Settings,
    has_answered: AtomicBool,
}

impl Bucket {
    /// `place` is what follows `s3://`. Endpoint and keys come from `variables`. Nothing is sent yet.
    ///
    /// # Errors
    /// When the place or a variable is wrong, or the keys are missing. The text has the remedy, and no secret.
    pub fn new(place: &str, variables: impl IntoIterator<Item = (String, String)>) -> Result<Self, String> {
        Self::with_keys(place, variables.into_iter().collect(), None)
    }

    /// As [`Self::new`], with a file that overrides the variables.
    pub(super) fn with_keys(
        place: &str,
        variables: Variables,
        file: Option<&std::path::Path>,
    ) -> Result<Self, String> {
        let (keys, settings) = Keys::open(place, variables, file)?;
        Ok(Self {
            keys,
            refuses_checksums: AtomicBool::new(false),
            looks_first: AtomicBool::new(false),
            settings,
            has_answered: AtomicBool::new(false),
        })
    }

    fn path(&self, name: &str) -> Path {
        self.settings
            .prefix
            .parts()
            .chain(Path::from(name).parts())
            .collect()
    }

    /// Makes one attempt to store a file: with a checksum, unless the store takes it only without one.
    async fn put(&self, client: &Client, name: &str, bytes: &Bytes) -> Result<(), Failure> {
        let path = self.path(name);
        if self.refuses_checksums.load(Ordering::Relaxed) {
            return put(&client.plain, &path, bytes).await;
        }
        let refusal = match put(&client.store, &path, bytes).await {
            Err(failure) if failure.may_be_unknown_header() => failure,
            other => return other,
        };
        match put(&client.plain, &path, bytes).await {
            Err(failure) if failure.may_be_unknown_header() => Err(refusal),
            other => other.inspect(|()| self.refuses_checksums.store(true, Ordering::Relaxed)),
        }
    }

    /// Makes one attempt to look a name up. Keys that may only list a prefix get 403 for a missing object.
    async fn has(&self, client: &Client, name: &str) -> Result<bool, Failure> {
        match within(SILENCE_MAX, client.store.get(&self.path(name))).await {
            Err(failure) if failure.is_about_keys() => Err(failure),
            Err(Failure::Status {
                status: 403 | 404, ..
            }) => Ok(false),
            other => other.map(|_| true),
        }
    }

    /// Makes attempts until one succeeds, fails for good, or the time is over.
    async fn repeat<T, F>(&self, attempt: impl Fn(Arc<Client>) -> F) -> io::Result<T>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let (mut first_failed, mut pause) = (None, Duration::from_millis(100));
        loop {
            let client = self.keys.client().await;
            let failure = match attempt(client.clone()).await {
                Ok(answer) => {
                    self.has_answered.store(true, Ordering::Relaxed);
                    client.is_accepted.store(true, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(failure) => failure,
            };
            let patience = match failure {
                _ if self.has_answered.load(Ordering::Relaxed) => OUTAGE_MAX,
                Failure::Silent(_) => Duration::ZERO,
                _ => FIRST_OUTAGE_MAX,
            };
            // New keys may be from a file that is half written, and stores differ in how they refuse those.
            let is_new = !client.is_accepted.load(Ordering::Relaxed);
            let needs_keys = failure.is_about_keys()
                || is_new
                    && matches!(
                        failure,
                        Failure::Status {
                            status: 400..=403,
                            ..
                        }
                    );
            let may_pass = failure.may_pass() || needs_keys && self.keys.may_change(&client);
            if !may_pass || first_failed.get_or_insert_with(Instant::now).elapsed() >= patience {
                return Err(failure.explain(&client.settings));
            }
            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = format!("s3://{}/{}", self.settings.bucket, self.settings.prefix);
        name.trim_end_matches('/').fmt(f)
    }
}

async fn within<T>(
    time: Duration,
    step: impl Future<Output = object_store::Result<T>>,
) -> Result<T, Failure> {
    let answer = tokio::time::timeout(time, step).await;
    answer.map_err(|_| Failure::Silent(time))?.map_err(Failure::from)
}

async fn put(store: &AmazonS3, path: &Path, bytes: &Bytes) -> Result<(), Failure> {
    let time = SILENCE_MAX + Duration::from_secs(bytes.len() as u64 / UPLOAD_RATE_MIN);
    let put = store.put_opts(path, bytes.clone().into(), PutMode::Create.into());
    within(time, put).await.map(drop)
}

impl Target for Bucket {
    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(
            self.repeat(move |client| {
                let bytes = bytes.clone();
                async move {
                    if self.looks_first.load(Ordering::Relaxed) && self.has(&client, name).await? {
                        return Ok(false);
                    }
                    self.put(&client, name, &bytes).await.map(|()| true)
                }
            })
            .and_then(async |is_new| is_new.then_some(()).ok_or(io::ErrorKind::AlreadyExists.into())),
        )
    }

    fn check_creation(&self) -> BoxFuture<'_, io::Result<Option<String>>> {
        Box::pin(async move {
            if self.settings.is_single_writer || self.looks_first.load(Ordering::Relaxed) {
                return Ok(None);
            }
            let probe = |client: Arc<Client>| async move {
                match self.put(&client, PROBE, &Bytes::from_static(b"clinch\n")).await {
                    Err(failure) if failure.is_about_keys() => Err(failure),
                    // The keys may be limited to the folders of a backup, or to new objects.
                    Err(Failure::Status { status: 403, .. }) => {
                        Ok("refuses the object `probe`, and may ignore")
                    }
                    other => other.map(|()| "ignores"),
                }
            };
            let mut found = "";
            for _ in 0..2 {
                found = match self.repeat(probe).await {
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(None),
                    other => other?,
                };
            }
            self.looks_first.store(true, Ordering::Relaxed);
            Ok(Some(format!(
                "{} {found} If-None-Match, so two commands that store a cut at the same moment could replace each other's. Make sure \
                 that only one `clinch backup` runs for this target, and set {SINGLE_WRITER}=true",
                self.settings.server()
            )))
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(self.repeat(move |client| async move {
            let found = within(SILENCE_MAX, client.store.get(&self.path(name))).await?;
            if found.meta.size > FILE_MAX {
                return Err(Failure::TooLarge);
            }
            let mut bytes = Vec::with_capacity(usize::try_from(found.meta.size).unwrap_or_default());
            let mut parts = found.into_stream();
            while let Some(part) = within(SILENCE_MAX, parts.try_next()).await? {
                bytes.extend_from_slice(&part);
            }
            Ok(bytes.into())
        }))
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<Listed>>> {
        Box::pin(self.repeat(move |client| async move {
            let (mut objects, mut files) = (client.store.list(Some(&self.path(folder))), Vec::new());
            while let Some(object) = within(SILENCE_MAX, objects.try_next()).await? {
                let Some(name) = object.location.prefix_match(&self.settings.prefix) else {
                    continue;
                };
                files.push(Listed {
                    name: name.collect::<Path>().into(),
                    bytes: object.size,
                    written: WallMs(object.last_modified.timestamp_millis().try_into().unwrap_or(0)),
                });
            }
            Ok(files)
        }))
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let path = &self.path(name);
            let delete = |client: Arc<Client>| async move {
                within(SILENCE_MAX, client.store.delete(path))
                    .await
                    .map_err(Failure::of_deletion)
            };
            match self.repeat(delete).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                other => other,
            }
        })
    }
}
