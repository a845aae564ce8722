//! One `GET` request to a gateway, for commands that need the status and the clock of a response as well as its body.

use std::time::{Duration, UNIX_EPOCH};

use clinch_client::{HttpClient, Trust};
use clinch_server::SystemClock;
use clinch_types::{Clock as _, WallMs};
use http::header::DATE;
use serde_json::Value;

/// How to reach gateways.
pub(super) struct Reach {
    pub(super) trust: Trust,
    /// How long to wait for each response.
    pub(super) timeout: Duration,
}

/// The response of a gateway.
pub(super) struct Answer {
    pub(super) status: u16,
    /// `Null` if the body is not JSON.
    pub(super) body: Value,
    /// How far its clock is ahead of the local clock, in ms, to within a second. `None` if the response has no date.
    pub(super) ahead_ms: Option<i64>,
}

impl Answer {
    /// The body, or the default if it is not of this type.
    pub(super) fn read<T: serde::de::DeserializeOwned + Default>(&self) -> T {
        T::deserialize(&self.body).unwrap_or_default()
    }
}

/// Sends `GET path` to the gateway at this base URL.
///
/// # Errors
/// The reason why there is no response.
pub(super) async fn get(
    gateway: &str,
    path: &str,
    token: Option<&str>,
    Reach { trust, timeout }: &Reach,
) -> Result<Answer, String> {
    let client = HttpClient::trusting(trust, gateway, token.map(str::to_owned), *timeout);
    let response = client.get_response(path).await?;
    let date = response.headers().get(DATE).and_then(|date| date.to_str().ok());
    Ok(Answer {
        status: response.status().as_u16(),
        body: serde_json::from_slice(response.body()).unwrap_or(Value::Null),
        ahead_ms: date.and_then(|date| ahead_ms(date, SystemClock.wall())),
    })
}

fn ahead_ms(date: &str, now: WallMs) -> Option<i64> {
    let since = httpdate::parse_http_date(date)
        .ok()?
        .duration_since(UNIX_EPOCH)
        .ok()?;
    // A date has whole seconds: assume the middle of the second.
    Some(i64::try_from(since.as_millis()).ok()? + 500 - i64::try_from(now.0).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_date_of_a_response_is_compared_with_the_local_clock() {
        assert_eq!(
            ahead_ms("Thu, 01 Jan 1970 00:00:10 GMT", WallMs(3_500)),
            Some(7_000)
        );
        assert_eq!(ahead_ms("yesterday", WallMs(0)), None);
    }
}
