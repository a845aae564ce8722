//! Finds the status and the body in the bytes of an HTTP/1.1 response.
//!
//! Not here: the connection (`http`).

use std::ops::Range;

use anyhow::{Context, anyhow, ensure};
use http::StatusCode;
use httparse::Status;

/// Maximum number of headers in a response.
const HEADERS_MAX: usize = 48;

/// A whole response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    /// The position of the body in the bytes.
    pub(crate) body: Range<usize>,
    /// Whether the connection takes another request.
    pub(crate) keeps_alive: bool,
}

/// The response in these bytes; `None` if more of them must come. A body in chunks is joined in place.
///
/// # Errors
/// When the bytes are no response, or the connection `is_closed` before its end.
pub(crate) fn parse(bytes: &mut [u8], is_closed: bool) -> anyhow::Result<Option<Response>> {
    let response = whole(bytes, is_closed)?;
    ensure!(
        response.is_some() || !is_closed,
        "the connection was closed before the end of the response"
    );
    Ok(response)
}

fn whole(bytes: &mut [u8], is_closed: bool) -> anyhow::Result<Option<Response>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Response::new(&mut headers);
    let Status::Complete(start) = head.parse(bytes)? else {
        return Ok(None);
    };
    let status = StatusCode::from_u16(head.code.unwrap_or_default())?;
    let header = |name: &str| {
        let found = head
            .headers
            .iter()
            .find(|header| header.name.eq_ignore_ascii_case(name));
        found.map(|header| header.value)
    };
    let says = |name, word: &[u8]| header(name).is_some_and(|value| value.eq_ignore_ascii_case(word));
    let keeps_alive = !is_closed && !says("connection", b"close");
    let end = if let Some(len) = header("content-length") {
        let len: usize = str::from_utf8(len)?.parse().context("content-length")?;
        start.checked_add(len).filter(|end| *end <= bytes.len())
    } else if says("transfer-encoding", b"chunked") {
        join_chunks(bytes, start)?
    } else {
        (is_closed || status == StatusCode::NO_CONTENT).then_some(bytes.len())
    };
    Ok(end.map(|end| Response {
        status,
        body: start..end,
        keeps_alive,
    }))
}

/// Moves the data of the chunks behind `start` together, once the last chunk is there. Returns where the data end.
fn join_chunks(bytes: &mut [u8], start: usize) -> anyhow::Result<Option<usize>> {
    let (mut chunks, mut next) = (Vec::new(), start);
    loop {
        let size = httparse::parse_chunk_size(&bytes[next..]).map_err(|_| anyhow!("a chunk has no size"))?;
        let Status::Complete((head, len)) = size else {
            return Ok(None);
        };
        let data = next + head;
        let end = usize::try_from(len).map_or(usize::MAX, |len| data.saturating_add(len));
        // A line break follows the data.
        next = end.saturating_add(2);
        if next > bytes.len() {
            return Ok(None);
        }
        if len == 0 {
            break;
        }
        chunks.push(data..end);
    }
    Ok(Some(chunks.into_iter().fold(start, |end, chunk| {
        bytes.copy_within(chunk.clone(), end);
        end + chunk.len()
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, is_closed: bool) -> anyhow::Result<Option<(u16, String, bool)>> {
        let mut bytes = text.as_bytes().to_vec();
        Ok(parse(&mut bytes, is_closed)?.map(|response| {
            let body = String::from_utf8_lossy(&bytes[response.body]).into_owned();
            (response.status.as_u16(), body, response.keeps_alive)
        }))
    }

    #[test]
    fn a_response_is_whole_with_its_last_byte_and_lost_if_the_connection_ends_before() {
        let responses = [
            ("200 OK\r\nContent-Length: 5\r\n\r\nhello", 200, true),
            (
                "503 No\r\nconnection: Close\r\ncontent-length: 5\r\n\r\nhello",
                503,
                false,
            ),
            (
                "200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n",
                200,
                true,
            ),
        ];
        for (rest, status, keeps_alive) in responses {
            let text = format!("HTTP/1.1 {rest}");
            assert_eq!(
                read(&text, false).unwrap(),
                Some((status, "hello".into(), keeps_alive))
            );
            for len in 0..text.len() {
                assert_eq!(
                    read(&text[..len], false).unwrap(),
                    None,
                    "{len} bytes of {text:?}"
                );
                assert!(read(&text[..len], true).is_err(), "{len} bytes of {text:?}");
            }
        }
    }

    #[test]
    fn a_body_without_a_length_ends_with_the_connection() {
        let text = "HTTP/1.1 200 OK\r\n\r\nhello";
        assert_eq!(read(text, false).unwrap(), None);
        assert_eq!(read(text, true).unwrap(), Some((200, "hello".into(), false)));
    }

    #[test]
    fn other_bytes_are_an_error() {
        assert!(read("SSH-2.0\r\n", false).is_err());
        assert!(read("HTTP/1.1 200 OK\r\ncontent-length: many\r\n\r\n", false).is_err());
    }
}
