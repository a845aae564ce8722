//! The bucket, the endpoint and the keys of S3, from the name of a target and the `AWS_*` variables.
//!
//! Invariants: no metadata service is asked for keys, unless [`USE_ROLE`] says so. `object_store` gets no value on which it would panic.

use std::collections::BTreeMap;

use clinch_types::text;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{Certificate, ClientOptions, RetryConfig};
use reqwest::Url;

use super::container_token;

const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
const ALLOW_HTTP: &str = "AWS_ALLOW_HTTP";
const USE_ROLE: &str = "CLINCH_S3_USE_ROLE";
pub(super) const SINGLE_WRITER: &str = "CLINCH_S3_SINGLE_WRITER";
const CA_FILE: &str = "SSL_CERT_FILE";
/// The first one that is set counts.
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
const REGIONS: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];
const SECRETS: [&str; 5] = [
    SECRET_KEY,
    "AWS_SESSION_TOKEN",
    "AWS_TOKEN",
    "AWS_SSE_CUSTOMER_KEY_BASE64",
    container_token::VARIABLE,
];

/// What is renewed together.
const KEYS: [&str; 4] = [KEY_ID, SECRET_KEY, "AWS_SESSION_TOKEN", "AWS_TOKEN"];
const ROLE_SERVICE: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";

/// Names and values. The last value of a name counts.
pub(super) type Variables = Vec<(String, String)>;

/// Has secrets, and so no `Debug`.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) bucket: String,
    pub(super) prefix: Path,
    /// Whether the user makes sure that only one command writes.
    pub(super) is_single_writer: bool,
    /// `None` for Amazon's.
    endpoint: Option<Url>,
    /// Trusted beside those of the system.
    authorities: Vec<Certificate>,
    variables: BTreeMap<String, String>,
}

impl Settings {
    pub(super) fn new(
        place: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, String> {
        let (bucket, prefix) = bucket_and_prefix(place)?;
        let mut settings = Self {
            bucket,
            prefix,
            is_single_writer: false,
            endpoint: None,
            authorities: Vec::new(),
            variables: known(variables).collect(),
        };
        settings.check_keys()?;
        settings.is_single_writer = settings.is_on(SINGLE_WRITER)?;
        settings.endpoint = settings.read_endpoint()?;
        settings.authorities = settings.read_authorities()?;
        if let Some((name, region)) = settings.first_of(&REGIONS)
            && !region
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        {
            return Err(format!(
                "{name} is {region:?}, which is no region: write one like eu-west-1"
            ));
        }
        if let Some(value) = settings
            .variables
            .get(ROLE_SERVICE)
            .filter(|_| settings.uses_role())
            && !(Url::parse(value).is_ok_and(|url| url.has_host())
                && value.chars().all(|c| c.is_ascii_graphic()))
        {
            return Err(format!(
                "{ROLE_SERVICE} is no address: write one like http://127.0.0.1:8080/keys"
            ));
        }
        Ok(settings)
    }

    /// These settings with the keys of a file that overrides `given`. `None` unless it has keys that are complete and differ.
    pub(super) fn with_new_keys(&self, given: &Variables, file: Variables) -> Option<Self> {
        let keys = |all: Variables| known(all).filter(|(name, _)| KEYS.contains(&name.as_str()));
        let mut of_file = keys(file).peekable();
        of_file.peek()?;
        let mut new = self.clone();
        new.variables.retain(|name, _| !KEYS.contains(&name.as_str()));
        new.variables.extend(keys(given.clone()).chain(of_file));
        (new.variables != self.variables && !new.uses_role() && new.check_keys().is_ok()).then_some(new)
    }

    pub(super) fn uses_role(&self) -> bool {
        !self.variables.contains_key(KEY_ID)
    }

    fn first_of<'a>(&self, names: &[&'a str]) -> Option<(&'a str, &str)> {
        names
            .iter()
            .find_map(|name| Some((*name, self.variables.get(*name)?.as_str())))
    }

    fn is_on(&self, name: &str) -> Result<bool, String> {
        match self
            .variables
            .get(name)
            .map(|value| value.to_lowercase())
            .as_deref()
        {
            Some("true" | "1" | "yes" | "on") => Ok(true),
            None | Some("false" | "0" | "no" | "off") => Ok(false),
            Some(other) => Err(format!("{name} is {other:?}: it must be true or false")),
        }
    }

    fn check_keys(&self) -> Result<(), String> {
        for name in SECRETS.into_iter().chain([KEY_ID]) {
            let value = self.variables.get(name);
            if value.is_some_and(|value| !value.chars().all(|c| c.is_ascii_graphic() || c == ' ')) {
                return Err(format!(
                    "{name} has a line break, or another character that no key has: set it again"
                ));
            }
        }
        match [KEY_ID, SECRET_KEY].map(|name| self.variables.contains_key(name)) {
            [true, true] => Ok(()),
            [true, false] => Err(format!("{KEY_ID} is set, but {SECRET_KEY} is not: set both")),
            [false, true] => Err(format!("{SECRET_KEY} is set, but {KEY_ID} is not: set both")),
            [false, false] if self.is_on(USE_ROLE)? => Ok(()),
            [false, false] => Err(format!(
                "S3 needs keys: set {KEY_ID} and {SECRET_KEY}. Profiles in ~/.aws are not read. For the role of this machine or \
                 container, set {USE_ROLE}=true"
            )),
        }
    }

    /// The TLS library reads the variable of this process by itself. Like that library, this ignores a file that cannot be read.
    fn read_authorities(&self) -> Result<Vec<Certificate>, String> {
        let file = self
            .variables
            .get(CA_FILE)
            .filter(|file| std::env::var(CA_FILE).as_ref() != Ok(file));
        let Some((file, Ok(bytes))) = file.map(|file| (file, std::fs::read(file))) else {
            return Ok(Vec::new());
        };
        let text = text::decode(&bytes).map_err(|error| format!("{CA_FILE} {file}: {error}"))?;
        Ok(Certificate::from_pem_bundle(text.as_bytes()).unwrap_or_default())
    }

    fn read_endpoint(&self) -> Result<Option<Url>, String> {
        let allows_http = self.is_on(ALLOW_HTTP)?;
        let Some((name, value)) = self.first_of(&ENDPOINTS) else {
            return Ok(None);
        };
        if value.contains('@') {
            return Err(format!(
                "{name} must have no user and no password: put the keys into {KEY_ID} and {SECRET_KEY}"
            ));
        }
        let is_plain = |url: &Url| {
            url.as_str()
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || ":/.-_[]".contains(c))
        };
        match Url::parse(value).ok().filter(is_plain) {
            Some(url) if url.scheme() == "http" && !allows_http => Err(format!(
                "{name} is {url}, where the backup would travel without encryption: use https, or set {ALLOW_HTTP}=true"
            )),
            Some(url) if matches!(url.scheme(), "http" | "https") => Ok(Some(url)),
            _ => {
                let value = value.split('?').next().unwrap_or_default();
                Err(format!(
                    "{name} is {value:?}: write an address like https://s3.example:9000"
                ))
            }
        }
    }

    /// The store, for people.
    pub(super) fn server(&self) -> String {
        match (&self.endpoint, self.first_of(&REGIONS)) {
            (Some(url), _) => url.as_str().trim_end_matches('/').to_owned(),
            (None, region) => format!(
                "Amazon S3 in {}",
                region.map_or("us-east-1", |(_, region)| region)
            ),
        }
    }

    /// A text of the store or of the library, without secrets and control characters.
    pub(super) fn shown(&self, said: &str) -> String {
        let secrets = SECRETS.iter().filter_map(|name| self.variables.get(*name));
        let said = secrets.fold(said.to_owned(), |said, secret| said.replace(secret, "…"));
        text::visible(&said).chars().take(400).collect()
    }

    /// A client without retries and timeouts: those of the library are too long at first, and too short for a large file.
    pub(super) fn builder(&self) -> AmazonS3Builder {
        let is_http = self.endpoint.as_ref().is_some_and(|url| url.scheme() == "http");
        // A machine may have no certificates. Without keys, the service that grants a role may need them.
        let client = ClientOptions::new().with_no_system_certificates(is_http && !self.uses_role());
        let client = self
            .authorities
            .iter()
            .cloned()
            .fold(client, ClientOptions::with_root_certificate);
        let mut builder = AmazonS3Builder::new().with_client_options(client.with_timeout_disabled());
        for (name, value) in &self.variables {
            if let Ok(key) = name.to_lowercase().parse() {
                builder = builder.with_config(key, value);
            }
        }
        if let Some((_, region)) = self.first_of(&REGIONS) {
            builder = builder.with_region(region);
        }
        if self.endpoint.is_some() {
            builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, self.server());
        }
        let retry = RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        };
        let token = self.variables.get(container_token::VARIABLE);
        container_token::take_over(builder, token.map(String::as_str))
            .with_bucket_name(&self.bucket)
            .with_allow_http(is_http)
            // Some stores lack the bulk request, and it reports failures inside an answer 200.
            .with_disable_bulk_delete(true)
            .with_retry(retry)
    }
}

/// The variables for S3 that have a value.
fn known(variables: impl IntoIterator<Item = (String, String)>) -> impl Iterator<Item = (String, String)> {
    variables.into_iter().filter_map(|(name, value)| {
        let value = text::setting(&value).to_owned();
        let is_known = name.starts_with("AWS_") || [USE_ROLE, SINGLE_WRITER, CA_FILE].contains(&&*name);
        (is_known && !value.is_empty()).then_some((name, value))
    })
}

fn bucket_and_prefix(place: &str) -> Result<(String, Path), String> {
    // A secret key may have a `/`, so the whole place is searched.
    if place.split_once('@').is_some_and(|(user, _)| user.contains(':')) {
        return Err(format!(
            "the target must have no keys: put them into {KEY_ID} and {SECRET_KEY}"
        ));
    }
    let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
    if !bucket.starts_with(|c: char| c.is_ascii_alphanumeric())
        || !bucket
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
    {
        return Err(format!(
            "{bucket:?} is not the name of a bucket: write s3://bucket/prefix, and put the address of the store into AWS_ENDPOINT_URL"
        ));
    }
    let prefix = Path::parse(prefix)
        .map_err(|_| format!("the prefix {prefix:?} has an empty part, `.`, `..` or a control character: write s3://bucket/prefix"))?;
    Ok((bucket.to_owned(), prefix))
}
