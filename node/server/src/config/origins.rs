//! Checks the setting `http.allowed-origins`.

use clinch_types::text;

use super::NodeConfig;

impl NodeConfig {
    /// A sentence for each entry that no browser sends.
    #[doc(hidden)]
    pub fn wrong_origins(&self) -> impl Iterator<Item = String> {
        let origins = self
            .http
            .allowed_origins
            .iter()
            .filter(|origin| !is_origin(origin));
        origins.map(|origin| {
            format!("http.allowed-origins contains {origin:?}, which is not an origin: write it like https://app.example")
        })
    }
}

/// Whether the text is an origin as browsers send it. A trailing slash, `*` and `null` are accepted, too.
fn is_origin(typed: &str) -> bool {
    let bare = text::setting(typed).trim_end_matches('/');
    let host = match bare.split_once("://") {
        Some((scheme, host))
            if scheme
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c)) =>
        {
            host
        }
        _ => return matches!(bare, "*" | "null"),
    };
    !host.is_empty() && host.is_ascii() && !host.contains(['/', '?', '#', '@', '*', ' '])
}
