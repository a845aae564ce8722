//! The token with which a container asks for the keys of its role.
//!
//! `object_store` takes it only from a file, makes a header of the whole file, and panics on a line end. So it gets an empty file,
//! and its empty header is filled here.

use std::io;

use clinch_types::text;
use futures_util::future::BoxFuture;
use object_store::ClientOptions;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use reqwest::header::{AUTHORIZATION, HeaderValue};

/// The variable with the token itself.
pub(super) const VARIABLE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN";

/// Sends the token from the builder's file, or else the `value` of [`VARIABLE`].
pub(super) fn take_over(builder: AmazonS3Builder, value: Option<&str>) -> AmazonS3Builder {
    let key = AmazonS3ConfigKey::ContainerAuthorizationTokenFile;
    let file = builder.get_config_value(&key).map(Token::File);
    match file.or_else(|| header(value?).map(Token::Value)) {
        Some(token) => builder.with_config(key, "/dev/null").with_http_connector(token),
        None => builder,
    }
}

#[derive(Debug, Clone)]
enum Token {
    File(String),
    Value(HeaderValue),
}

fn header(token: &str) -> Option<HeaderValue> {
    let mut header = HeaderValue::from_str(token)
        .ok()
        .filter(|header| !header.is_empty())?;
    header.set_sensitive(true);
    Some(header)
}

async fn read(path: &str) -> io::Result<HeaderValue> {
    let bytes = tokio::fs::read(path).await?;
    let text = text::decode(&bytes)?;
    let token = text::setting(&text);
    header(token).ok_or_else(|| io::Error::other("it must have one line, with the token"))
}

impl HttpConnector for Token {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(WithToken {
            client: ReqwestConnector::default().connect(options)?,
            token: self.clone(),
        }))
    }
}

#[derive(Debug)]
struct WithToken {
    client: HttpClient,
    token: Token,
}

impl HttpService for WithToken {
    fn call<'a: 'call, 'call>(
        &'a self,
        mut request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>> {
        Box::pin(async move {
            if let Some(header) = request
                .headers_mut()
                .get_mut(AUTHORIZATION)
                .filter(|header| header.is_empty())
            {
                *header = match &self.token {
                    Token::Value(value) => value.clone(),
                    Token::File(path) => read(path).await.map_err(|error| {
                        let problem = format!("{VARIABLE}_FILE {path}: {error}");
                        HttpError::new(HttpErrorKind::Request, io::Error::other(problem))
                    })?,
                };
            }
            self.client.execute(request).await
        })
    }
}
