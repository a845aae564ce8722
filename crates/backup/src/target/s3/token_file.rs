//! The token with which a container asks for the keys of its role.
//!
//! `object_store` makes a header of the whole file, and panics on a line end. So it gets an empty file, and its empty header is filled here.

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

/// Takes over the token file of a builder, if it has one.
pub(super) fn take_over(builder: AmazonS3Builder) -> AmazonS3Builder {
    let key = AmazonS3ConfigKey::ContainerAuthorizationTokenFile;
    match builder.get_config_value(&key) {
        Some(path) => builder
            .with_config(key, "/dev/null")
            .with_http_connector(TokenFile(path)),
        None => builder,
    }
}

#[derive(Debug, Clone)]
struct TokenFile(String);

impl TokenFile {
    async fn read(&self) -> io::Result<HeaderValue> {
        let bytes = tokio::fs::read(&self.0).await?;
        let token = text::setting(text::decode(&bytes).map_err(io::Error::other)?);
        let header = HeaderValue::from_str(token)
            .ok()
            .filter(|header| !header.is_empty());
        let mut header = header.ok_or_else(|| io::Error::other("it must have one line, with the token"))?;
        header.set_sensitive(true);
        Ok(header)
    }
}

impl HttpConnector for TokenFile {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(WithToken {
            client: ReqwestConnector::default().connect(options)?,
            file: self.clone(),
        }))
    }
}

#[derive(Debug)]
struct WithToken {
    client: HttpClient,
    file: TokenFile,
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
                *header = self.file.read().await.map_err(|error| {
                    let problem = format!("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE {}: {error}", self.file.0);
                    HttpError::new(HttpErrorKind::Request, io::Error::other(problem))
                })?;
            }
            self.client.execute(request).await
        })
    }
}
