//! One HTTP request on a connection of its own, which may be any stream.
//!
//! Invariant: it starts no task, reads no clock and sends its headers in a fixed order, so a simulation stays deterministic.
//! Not here: malformed and unfinished requests. Their tests write the bytes themselves.

use std::fmt;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::header::{CONNECTION, CONTENT_LENGTH, HeaderValue};
use hyper::http::request::Builder;
use hyper::{HeaderMap, StatusCode, Version};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, ToSocketAddrs};

/// A request. Its headers are `host`, the given ones, the length of its body if it has one, and `connection: close`.
#[derive(Debug)]
#[must_use]
pub struct HttpRequest {
    head: Builder,
    body: Bytes,
}

/// A response with its whole body. It is displayed as its status and its body.
#[derive(Debug)]
pub struct HttpResponse {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body, without the framing of chunks.
    pub body: Bytes,
}

impl HttpRequest {
    /// A request without a body. The path may have a query.
    pub fn new(method: &str, path: &str) -> Self {
        Self {
            head: Builder::new()
                .method(method)
                .uri(path)
                .header("host", "localhost"),
            body: Bytes::new(),
        }
    }

    /// A request from a line such as `GET /ready`.
    pub fn line(line: &str) -> Self {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        Self::new(method, path)
    }

    /// A `GET`.
    pub fn get(path: &str) -> Self {
        Self::new("GET", path)
    }

    /// A `POST` with this body.
    pub fn post(path: &str, body: impl AsRef<[u8]>) -> Self {
        Self::new("POST", path).body(body)
    }

    /// Adds a header.
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.head = self.head.header(name, value);
        self
    }

    /// Replaces the host, which is `localhost`.
    pub fn host(mut self, host: &'static str) -> Self {
        if let Some(headers) = self.head.headers_mut() {
            headers.insert("host", HeaderValue::from_static(host));
        }
        self
    }

    /// Adds a bearer token.
    pub fn token(self, token: &str) -> Self {
        self.header("authorization", &format!("Bearer {token}"))
    }

    /// Adds the body and its length.
    pub fn body(self, body: impl AsRef<[u8]>) -> Self {
        let body = Bytes::copy_from_slice(body.as_ref());
        let head = self.head.header(CONTENT_LENGTH, body.len());
        Self { head, body }
    }

    /// As [`Self::body`], with the content type of JSON.
    pub fn json(self, body: impl fmt::Display) -> Self {
        self.header("content-type", "application/json")
            .body(body.to_string())
    }

    /// Uses HTTP/1.0, which closes the connection without a header.
    pub fn http_1_0(mut self) -> Self {
        self.head = self.head.version(Version::HTTP_10);
        self
    }

    /// As [`Self::send`], on a new TCP connection.
    pub async fn send_to(self, address: impl ToSocketAddrs) -> anyhow::Result<HttpResponse> {
        self.send(TcpStream::connect(address).await?).await
    }

    /// Sends the request, and waits for the whole response without a timeout.
    ///
    /// # Errors
    /// When the request is invalid, or the stream ends before the response does.
    pub async fn send(self, stream: impl AsyncRead + AsyncWrite + Unpin) -> anyhow::Result<HttpResponse> {
        let mut request = self.head.body(Full::new(self.body))?;
        if request.version() == Version::HTTP_11 {
            request
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let exchange = async move {
            let (head, body) = sender.send_request(request).await?.into_parts();
            Ok(HttpResponse {
                status: head.status,
                headers: head.headers,
                body: body.collect().await?.to_bytes(),
            })
        };
        // An error of the connection matters only if it also fails the exchange.
        futures_util::future::join(exchange, Box::pin(connection)).await.0
    }
}

impl HttpResponse {
    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

impl fmt::Display for HttpResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.status, self.text())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Checks the bytes of a request, and answers it.
    async fn exchange(request: HttpRequest, expected: &str, answer: &str) -> anyhow::Result<HttpResponse> {
        let (client, mut server) = tokio::io::duplex(4096);
        let serve = async move {
            let mut received = Vec::with_capacity(4096);
            server.read_buf(&mut received).await.unwrap();
            assert_eq!(String::from_utf8_lossy(&received), expected);
            server.write_all(answer.as_bytes()).await.unwrap();
        };
        tokio::join!(request.send(client), serve).0
    }

    #[tokio::test]
    async fn requests_have_fixed_bytes() {
        let answer = "HTTP/1.1 201 Created\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n";
        for (request, bytes) in [
            (
                HttpRequest::post("/a?b", ""),
                "POST /a?b HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
            ),
            (
                HttpRequest::get("/").json(""),
                "GET / HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
            ),
            (
                HttpRequest::line("PUT /")
                    .header("connection", "close")
                    .body("{}"),
                "PUT / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{}",
            ),
            (
                HttpRequest::post("/", "").http_1_0(),
                "POST / HTTP/1.0\r\nhost: localhost\r\ncontent-length: 0\r\n\r\n",
            ),
        ] {
            let response = exchange(request, bytes, answer).await.unwrap();
            assert_eq!(response.to_string(), "201 Created\nok");
        }
    }

    #[tokio::test]
    async fn response_that_is_cut_off_is_an_error() {
        let bytes = "GET / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
        for answer in [
            "",
            "HTTP/1.1 200 OK",
            "HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nok",
        ] {
            assert!(exchange(HttpRequest::get("/"), bytes, answer).await.is_err());
        }
    }
}
