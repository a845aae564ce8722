//! A minimal HTTP/1.1 client with one keep-alive connection and without retries.
//!
//! It shares the processors with the measured nodes, so it does as little as it can: one write and one read for most requests.
//! Not here: the content of the requests, the format of responses (`response`).

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, StatusCode, Uri};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_util::either::Either;

use super::Failure;
use super::response::{self, Response};

/// Maximum size of a response, in bytes.
const ANSWER_MAX: usize = 16 << 20;
/// Least room for one read, in bytes.
const READ_MIN: usize = 256;

/// A connection without TLS, or with it.
pub type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// One connection to a gateway. After it is lost, the next request opens it again.
pub struct Http {
    /// `host:port`.
    address: String,
    /// The `authorization` header with the line break before it, or nothing.
    authorization: String,
    timeout: Duration,
    /// One timer for all requests: to move it costs less than a new one.
    timer: Pin<Box<Sleep>>,
    tls: Option<Arc<ClientConfig>>,
    connection: Option<Stream>,
    /// The request, and then its response.
    buffer: Vec<u8>,
}

impl Http {
    /// A client of the gateway at `http://host:port`. It connects with the first request.
    ///
    /// # Errors
    /// When `base` is not such an address.
    pub fn new(base: &str, timeout: Duration) -> anyhow::Result<Self> {
        let address = base
            .strip_prefix("http://")
            .unwrap_or(base)
            .trim_end_matches('/')
            .to_owned();
        HeaderValue::from_str(&address)?;
        Ok(Self {
            address,
            authorization: String::new(),
            timeout,
            timer: Box::pin(tokio::time::sleep(timeout)),
            tls: None,
            connection: None,
            buffer: Vec::new(),
        })
    }

    /// Speaks TLS, if there is a configuration.
    #[must_use]
    pub fn with_tls(self, tls: Option<Arc<ClientConfig>>) -> Self {
        Self { tls, ..self }
    }

    /// Connects before the first request.
    ///
    /// # Errors
    /// `http.connect`.
    pub async fn connect(&mut self) -> Result<(), Failure> {
        // A TLS server sends tickets after the handshake. Only a response reads them, so that the connection is idle.
        self.send("GET", &Uri::from_static("/health"), &[])
            .await
            .map(drop)
    }

    /// Connects without any request, for a server that is no gateway. With TLS, the first request may connect again.
    ///
    /// # Errors
    /// `http.connect`.
    pub async fn connect_silently(&mut self) -> Result<(), Failure> {
        let opening = Box::pin(connect(&self.address, self.tls.clone()));
        let opened = tokio::time::timeout(self.timeout, opening).await;
        self.connection = Some(opened.map_err(|late| Failure::refused("http.connect", late.to_string()))??);
        Ok(())
    }

    /// A new connection for another protocol.
    ///
    /// # Errors
    /// `http.connect`.
    pub async fn into_stream(self) -> Result<Stream, Failure> {
        connect(&self.address, self.tls).await
    }

    /// Sends this token with every request.
    ///
    /// # Errors
    /// When no header can hold the token.
    pub fn with_token(mut self, token: Option<&str>) -> anyhow::Result<Self> {
        if let Some(token) = token.map(str::trim).filter(|token| !token.is_empty()) {
            let is_valid = HeaderValue::from_str(token).is_ok();
            anyhow::ensure!(is_valid, "the token has a control character: give it as one line");
            self.authorization = format!("\r\nauthorization: Bearer {token}");
        }
        Ok(self)
    }

    /// Sends a request and reads the whole response, with any status.
    ///
    /// # Errors
    /// `http.connect` when nothing was sent; `http.lost` and `http.timeout` when the request may have taken effect.
    pub async fn send(
        &mut self,
        method: &str,
        uri: &Uri,
        body: &[u8],
    ) -> Result<(StatusCode, &[u8]), Failure> {
        self.send_with(method, uri, "\r\ncontent-type: application/json", body)
            .await
    }

    /// As [`Http::send`], with these headers instead of the type JSON. Each has a line break before it.
    ///
    /// # Errors
    /// As [`Http::send`].
    pub async fn send_with(
        &mut self,
        method: &str,
        uri: &Uri,
        headers: &str,
        body: &[u8],
    ) -> Result<(StatusCode, &[u8]), Failure> {
        self.write_request(method, uri, headers, body);
        self.timer.as_mut().reset(Instant::now() + self.timeout);
        // After a failure the connection is closed: a late response would be taken for that of the next request.
        let open = self.connection.take().filter(is_idle);
        let exchange = async {
            let mut stream = match open {
                Some(stream) => stream,
                None => Box::pin(connect(&self.address, self.tls.clone())).await?,
            };
            let response = exchange(&mut stream, &mut self.buffer).await;
            let response = response.map_err(|e| Failure::perhaps("http.lost", e.to_string()))?;
            Ok::<_, Failure>((stream, response))
        };
        let (stream, response) = tokio::select! {
            biased;
            answered = exchange => answered?,
            () = &mut self.timer => {
                let text = format!("no answer within {} ms", self.timeout.as_millis());
                return Err(Failure::perhaps("http.timeout", text));
            }
        };
        self.connection = response.keeps_alive.then_some(stream);
        Ok((response.status, &self.buffer[response.body]))
    }

    /// Sends a `GET` request like [`Http::send`], and returns the body.
    ///
    /// # Errors
    /// As [`Http::send`], and `http.status` for every status except 200.
    pub async fn get(&mut self, path: &'static str) -> Result<&[u8], Failure> {
        match self.send("GET", &Uri::from_static(path), &[]).await? {
            (StatusCode::OK, body) => Ok(body),
            (other, _) => Err(Failure::refused("http.status", format!("{path} answers {other}"))),
        }
    }

    fn write_request(&mut self, method: &str, uri: &Uri, headers: &str, body: &[u8]) {
        use std::io::Write;
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        self.buffer.clear();
        for part in [
            method,
            " ",
            path,
            " HTTP/1.1\r\nhost: ",
            &self.address,
            &self.authorization,
            headers,
            "\r\ncontent-length: ",
        ] {
            self.buffer.extend_from_slice(part.as_bytes());
        }
        // Writing into a vector does not fail.
        let _ = Write::write_fmt(&mut self.buffer, format_args!("{}\r\n\r\n", body.len()));
        self.buffer.extend_from_slice(body);
    }
}

/// Whether the server has neither closed the connection nor sent anything since its last response.
fn is_idle(stream: &Stream) -> bool {
    let stream = match stream {
        Either::Left(plain) => plain,
        Either::Right(tls) => tls.get_ref().0,
    };
    stream
        .try_read(&mut [0])
        .is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

/// Sends the request in `buffer`, and replaces it by the response.
async fn exchange(stream: &mut Stream, buffer: &mut Vec<u8>) -> io::Result<Response> {
    stream.write_all(buffer).await?;
    stream.flush().await?;
    buffer.clear();
    while buffer.len() <= ANSWER_MAX {
        buffer.reserve(READ_MIN);
        let is_closed = stream.read_buf(buffer).await? == 0;
        if let Some(response) = response::parse(buffer, is_closed).map_err(io::Error::other)? {
            return Ok(response);
        }
    }
    Err(io::Error::other(format!(
        "the response has more than {ANSWER_MAX} bytes"
    )))
}

async fn connect(address: &str, tls: Option<Arc<ClientConfig>>) -> Result<Stream, Failure> {
    let refused = |e: io::Error| Failure::refused("http.connect", format!("{address}: {e}"));
    let stream = TcpStream::connect(address).await.map_err(refused)?;
    stream.set_nodelay(true).map_err(refused)?;
    let Some(tls) = tls else {
        return Ok(Either::Left(stream));
    };
    let host = address
        .rsplit_once(':')
        .map_or(address, |(host, _)| host)
        .trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(|error| refused(io::Error::other(error)))?;
    let stream = TlsConnector::from(tls)
        .connect(name, stream)
        .await
        .map_err(refused)?;
    Ok(Either::Right(Box::new(stream)))
}
