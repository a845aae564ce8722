//! The error that RivetKit's workflow engine stores for a run.
//!
//! Of an error that has ended a step, it keeps only the text. So only a `UserError` from outside of the steps is known as a refusal.

use ciborium::Value;
use clinch_types::group;
use serde::Deserialize;

/// `OWN_CODES` of the preload. They have the group of a `UserError`, but are no decision of the program.
const PRELOAD_CODES: [&str; 6] = [
    "actor_overloaded",
    "node_too_old",
    "not_a_retry",
    "queue_not_declared",
    "state_too_large",
    "transaction_left_open",
];

/// See the module.
#[derive(Deserialize)]
pub(crate) struct RunError {
    pub(crate) name: String,
    pub(crate) message: String,
    pub(crate) stack: Option<String>,
    metadata: Option<Fields>,
}

/// Any error may have fields with these names, and of any type.
#[derive(Deserialize)]
struct Fields {
    group: Option<Value>,
    code: Option<Value>,
}

impl RunError {
    pub(crate) fn read(cbor: &[u8]) -> Option<Self> {
        ciborium::from_reader(cbor).ok()
    }

    /// Its code, if it is a `UserError` of the program.
    pub(crate) fn refusal(&self) -> Option<&str> {
        let fields = self.metadata.as_ref()?;
        let code = fields.code.as_ref()?.as_text()?;
        let is_of_user = fields.group.as_ref()?.as_text()? == group::USER;
        (is_of_user && !PRELOAD_CODES.contains(&code)).then_some(code)
    }

    /// As for a Rust run, it begins with `user.` only for a refusal.
    pub(crate) fn text(&self) -> String {
        let Self { name, message, .. } = self;
        match self.refusal() {
            Some(code) => format!("user.{code}: {message}"),
            None if message.starts_with("user.") => format!("{name}: {message}"),
            None => message.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn run_error_begins_with_user_only_for_a_refusal_of_the_program() {
        for (metadata, message, text) in [
            (
                json!({"group": "user", "code": "late", "public": true}),
                "no",
                "user.late: no",
            ),
            (json!({"group": "user", "code": "state_too_large"}), "no", "no"),
            (json!({"group": "actor", "code": "aborted"}), "no", "no"),
            (json!({"group": 1, "code": 2}), "no", "no"),
            (
                json!(null),
                "user.pay is not a function",
                "Error: user.pay is not a function",
            ),
        ] {
            let (stored, mut cbor) = (
                json!({"name": "Error", "message": message, "metadata": metadata}),
                Vec::new(),
            );
            ciborium::into_writer(&stored, &mut cbor).unwrap();
            assert_eq!(RunError::read(&cbor).unwrap().text(), text);
        }
    }
}
