//! Why a request to S3 has failed: whether another attempt may succeed, and what to tell the user.
//!
//! Invariant: of the body of an answer, only its code and its message are shown. The rest may repeat the request with its token.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::time::Duration;

use object_store::client::HttpError;

use super::settings::Settings;

pub(super) enum Failure {
    /// No answer within this time.
    Silent(Duration),
    /// The connection has failed, for this reason.
    Connection(String),
    /// The certificate of the store is not trusted, for this reason.
    Certificate(String),
    /// The store has answered with an error.
    Status {
        status: u16,
        code: String,
        message: String,
    },
    /// The file is in this storage class, from which it cannot be read.
    Archived(String),
    /// The store refuses to delete the file, with this answer.
    Undeletable(String),
    /// The file is longer than any of a backup.
    TooLarge,
    /// The answer is not one of S3, or the library has refused the request.
    Other(String),
}

/// The text between two others.
fn between<'a>(text: &'a str, before: &str, after: &str) -> Option<&'a str> {
    Some(text.split_once(before)?.1.split_once(after)?.0)
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// The innermost error. Those around it only name the layers of the library.
pub(super) fn first_cause(error: &object_store::Error) -> String {
    causes(error).last().unwrap_or(error).to_string()
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        let cause = first_cause(&error);
        // The library does not export the type that has the status and the body.
        let said = error.to_string();
        if let Some(status) = between(&said, "status code: ", " ").and_then(|status| status.parse().ok()) {
            let part = |before, after| between(&said, before, after).unwrap_or_default().to_owned();
            let (code, message) = (part("<Code>", "</Code>"), part("<Message>", "</Message>"));
            if code == "InvalidObjectState" {
                let class = between(&said, "<StorageClass>", "</StorageClass>");
                return Self::Archived(class.unwrap_or("such as GLACIER").to_owned());
            }
            Self::Status {
                status,
                code,
                message,
            }
        } else if cause.contains("certificate") {
            Self::Certificate(cause)
        } else if causes(&error).any(<dyn Error>::is::<HttpError>) {
            Self::Connection(cause)
        } else {
            Self::Other(cause)
        }
    }
}

fn answer(status: u16, code: &str, message: &str) -> String {
    let answer = format!("answers {status} {code}: {message}");
    answer.trim_end_matches([' ', ':', '.']).to_owned()
}

impl Failure {
    /// The same failure, of a deletion. Stores differ in the status with which they protect a file.
    pub(super) fn of_deletion(self) -> Self {
        const OTHER_CAUSES: [&str; 3] = ["OperationAborted", "RequestTimeout", "RequestTimeTooSkewed"];
        match self {
            _ if self.is_about_keys() => self,
            Self::Status {
                status: status @ (400 | 403 | 405 | 409 | 501),
                code,
                message,
            } if !OTHER_CAUSES.contains(&code.as_str()) => Self::Undeletable(answer(status, &code, &message)),
            other => other,
        }
    }

    /// Whether the keys are wrong or have expired.
    pub(super) fn is_about_keys(&self) -> bool {
        const CODES: [&str; 6] = [
            "ExpiredToken",
            "InvalidAccessKeyId",
            "InvalidToken",
            "InvalidTokenId",
            "SignatureDoesNotMatch",
            "TokenRefreshRequired",
        ];
        matches!(self, Self::Status { status, code, .. } if *status == 401 || CODES.contains(&code.as_str()))
    }

    /// Whether the store may have refused a header that it does not know.
    pub(super) fn may_be_unknown_header(&self) -> bool {
        matches!(
            self,
            Self::Status {
                status: 400 | 501,
                ..
            }
        ) && !self.may_pass()
            && !self.is_about_keys()
    }

    pub(super) fn may_pass(&self) -> bool {
        match self {
            Self::Silent(_) | Self::Connection(_) => true,
            // 409: another request is writing the same name. The next attempt learns whether it has succeeded.
            Self::Status { status, code, .. } => {
                matches!(status, 408 | 409 | 429 | 500 | 502..)
                    || code == "RequestTimeout"
                    || code == "BadDigest"
            }
            Self::Certificate(_)
            | Self::Archived(_)
            | Self::Undeletable(_)
            | Self::TooLarge
            | Self::Other(_) => false,
        }
    }

    /// The error with its remedy, and with the kind that [`Target`](crate::target::Target) promises.
    pub(super) fn explain(self, settings: &Settings) -> io::Error {
        const ADDRESS: &str = "Check AWS_ENDPOINT_URL and AWS_REGION";
        let (problem, remedy) = match self {
            Self::TooLarge => return ErrorKind::FileTooLarge.into(),
            Self::Silent(time) => (format!("has not answered for {} s", time.as_secs()), ADDRESS),
            Self::Connection(cause) => (format!("cannot be reached: {cause}"), ADDRESS),
            Self::Certificate(cause) => (
                format!("is not trusted: {cause}"),
                "Check its address, or name its authority in SSL_CERT_FILE",
            ),
            Self::Archived(class) => (
                format!("has moved it to an archive storage class ({class})"),
                "Restore the objects of the backup in the store, and exclude them from lifecycle rules that archive",
            ),
            Self::Undeletable(answer) => (
                answer,
                "Check that the keys may delete, and that no retention rule or legal hold outlasts `--keep` or `--thin`",
            ),
            Self::Other(cause) => (format!("does not answer as expected: {cause}"), ADDRESS),
            Self::Status {
                status,
                code,
                message,
            } => {
                let remedy = match (status, code.as_str()) {
                    (404, "NoSuchKey") => return ErrorKind::NotFound.into(),
                    (304 | 412, _) => return ErrorKind::AlreadyExists.into(),
                    (_, "NoSuchBucket") => "Create the bucket, or check its name",
                    (_, "RequestTimeTooSkewed") => "Set the clock of this machine",
                    (_, "ExpiredToken" | "InvalidToken") => "Renew AWS_SESSION_TOKEN and its keys",
                    (_, "AccessDenied") => {
                        "Check that the keys may list, read, write and delete in this bucket"
                    }
                    (401 | 403, _) => "Check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
                    (501, _) => "The store must know conditional writes (If-None-Match)",
                    (500.., _) => "Try again later",
                    _ => ADDRESS,
                };
                (answer(status, &code, &message), remedy)
            }
        };
        io::Error::other(format!(
            "{} {}. {remedy}",
            settings.server(),
            settings.shown(&problem)
        ))
    }
}
