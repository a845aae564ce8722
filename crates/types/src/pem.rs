//! Certificates and private keys in PEM, in the forms in which they are commonly saved: with any line ends or none,
//! in UTF-8 or UTF-16, indented, in quotes, or with `\n` as two characters.
//!
//! Invariant: errors never contain any of the text, since it may be a key.

use rustls_pki_types::pem::{PemObject as _, SectionKind};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::text;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// Why a text contains no usable certificate or key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// The input is not text.
    #[error("{0}")]
    Text(String),
    /// The input is a binary format of certificates or keys.
    #[error(
        "it is not PEM but binary (DER or PKCS #12): convert it with `openssl x509`, `openssl pkey` or `openssl pkcs12`"
    )]
    Binary,
    /// The text contains no PEM object.
    #[error("there is no {wanted} in it: no line like -----BEGIN {wanted}-----")]
    Nothing {
        /// The PEM label that was expected.
        wanted: &'static str,
    },
    /// The text contains a different PEM object.
    #[error("there is no {wanted} in it, but {found}")]
    Other {
        /// The PEM label that was expected.
        wanted: &'static str,
        /// What the text contains instead.
        found: &'static str,
    },
    /// The key is encrypted. A node cannot ask for a passphrase.
    #[error("the key is encrypted with a passphrase: decrypt it with `openssl pkey -in FILE -out FILE`")]
    Encrypted,
    /// The END line is missing: the file is incomplete, or two lines were joined.
    #[error("a {wanted} begins in it and does not end: the line -----END ...----- is missing")]
    CutOff {
        /// The PEM label that was expected.
        wanted: &'static str,
    },
    /// Characters are missing or invalid.
    #[error("the text between the BEGIN and END lines of the {wanted} is damaged: it is not base64")]
    Damaged {
        /// The PEM label that was expected.
        wanted: &'static str,
    },
}

/// All certificates in a text, in order. At least one.
///
/// # Errors
/// See [`PemError`].
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    const WANTED: &str = "CERTIFICATE";
    let text = decode(bytes)?;
    let sections = sections(&text, WANTED)?;
    let wanted = sections
        .iter()
        .filter(|section| matches!(section.label, "CERTIFICATE" | "X509 CERTIFICATE"));
    let found = wanted.map(|section| {
        let der = section.decode(WANTED)?;
        Ok(CertificateDer::from(der))
    });
    let found = found.collect::<Result<Vec<_>, PemError>>()?;
    if found.is_empty() {
        Err(other(WANTED, &sections))
    } else {
        Ok(found)
    }
}

/// The first private key in a text.
///
/// # Errors
/// See [`PemError`].
pub fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    const WANTED: &str = "PRIVATE KEY";
    let text = decode(bytes)?;
    let sections = sections(&text, WANTED)?;
    for section in &sections {
        let key = match section.label {
            "PRIVATE KEY" => PrivateKeyDer::Pkcs8(section.decode(WANTED)?.into()),
            "RSA PRIVATE KEY" if !section.is_encrypted() => {
                PrivateKeyDer::Pkcs1(section.decode(WANTED)?.into())
            }
            "EC PRIVATE KEY" if !section.is_encrypted() => {
                PrivateKeyDer::Sec1(section.decode(WANTED)?.into())
            }
            "ENCRYPTED PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY" => {
                return Err(PemError::Encrypted);
            }
            _ => continue,
        };
        return Ok(key);
    }
    Err(other(WANTED, &sections))
}

/// Whether a text is itself a PEM object, although something else is expected, such as a file path.
pub fn is_pem(text: &str) -> bool {
    text.contains(BEGIN.trim_end())
}

/// One PEM object: its label, and the text between its BEGIN and END lines.
struct Section<'a> {
    label: &'a str,
    body: &'a str,
}

impl Section<'_> {
    /// Older key formats mark encryption in header lines.
    fn is_encrypted(&self) -> bool {
        self.body.contains("ENCRYPTED")
    }

    fn decode(&self, wanted: &'static str) -> Result<Vec<u8>, PemError> {
        let body: String = self
            .body
            .replace("\\r", "")
            .replace("\\n", "")
            .split_whitespace()
            .collect();
        let text = format!("{BEGIN}CERTIFICATE{DASHES}\n{body}\n{END}CERTIFICATE{DASHES}\n");
        // The errors of the library quote the text, so they are replaced.
        match <(SectionKind, Vec<u8>)>::from_pem_slice(text.as_bytes()) {
            Ok((_, der)) if !der.is_empty() => Ok(der),
            _ => Err(PemError::Damaged { wanted }),
        }
    }
}

fn decode(bytes: &[u8]) -> Result<String, PemError> {
    // The first bytes of every certificate and key in DER: a sequence of more than 127 bytes.
    if matches!(bytes, [0x30, 0x81 | 0x82, ..]) {
        return Err(PemError::Binary);
    }
    text::decode(bytes).map_err(|error| PemError::Text(error.to_string()))
}

fn sections<'a>(mut rest: &'a str, wanted: &'static str) -> Result<Vec<Section<'a>>, PemError> {
    let mut all = Vec::new();
    while let Some((_, begun)) = rest.split_once(BEGIN) {
        let cut_off = || PemError::CutOff { wanted };
        let (label, inner) = begun.split_once(DASHES).ok_or_else(cut_off)?;
        let (body, end) = inner.split_once(END).ok_or_else(cut_off)?;
        if body.contains(BEGIN) {
            return Err(cut_off());
        }
        all.push(Section { label, body });
        rest = end;
    }
    if all.is_empty() {
        Err(PemError::Nothing { wanted })
    } else {
        Ok(all)
    }
}

/// Describes the object in fixed words, since its label may contain anything.
fn other(wanted: &'static str, sections: &[Section<'_>]) -> PemError {
    let found = match sections.first().map(|section| section.label) {
        Some("CERTIFICATE" | "X509 CERTIFICATE") => "a certificate",
        Some("CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST") => "a request for a certificate",
        Some("PUBLIC KEY" | "RSA PUBLIC KEY") => "a public key",
        Some("OPENSSH PRIVATE KEY") => "a key of SSH",
        Some(label) if label.ends_with("PRIVATE KEY") => "a private key",
        Some(label) if label.ends_with("PARAMETERS") => "parameters of a key",
        _ => "something else",
    };
    PemError::Other { wanted, found }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Not a real key, but long enough for the tests to find it in an error.
    const BODY: &str = "TUlHSEFnRUFNQk1HQnlxR1NNNDlBZ0VHQ0NxR1NNNDlBd0VIQkcw\nd2F3SUJBUVFnc2VzYW1l\n";

    fn pem(label: &str) -> String {
        format!("-----BEGIN {label}-----\n{BODY}-----END {label}-----\n")
    }

    #[test]
    fn a_key_is_read_however_its_lines_came_along() {
        let clean = pem("PRIVATE KEY");
        let key = private_key(clean.as_bytes()).unwrap();
        assert!(key.secret_der().starts_with(b"MIGHAgEA"));
        for typed in [
            format!("\u{feff}{clean}"),
            clean.replace('\n', "\r\n"),
            clean.replace('\n', ""),
            clean.replace('\n', " "),
            format!("\"{}\"", clean.replace('\n', "\\n")),
            clean.replace('\n', "\n    "),
            format!("Bag Attributes\n{}{clean}", pem("EC PARAMETERS")),
        ] {
            assert_eq!(private_key(typed.as_bytes()).unwrap(), key, "{typed}");
        }
        let chain = format!("{}{}{clean}", pem("CERTIFICATE"), pem("CERTIFICATE"));
        assert_eq!(certificates(chain.as_bytes()).unwrap().len(), 2);
    }

    #[test]
    fn unusable_pem_is_named_and_never_quoted() {
        let key = pem("PRIVATE KEY");
        let wide: Vec<u8> = key.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let headed =
            pem("RSA PRIVATE KEY").replace(BODY, &format!("Proc-Type: 4,ENCRYPTED\nDEK-Info: AES\n\n{BODY}"));
        for (bytes, cause) in [
            (wide, "UTF-16"),
            (pem("ENCRYPTED PRIVATE KEY").into_bytes(), "passphrase"),
            (headed.into_bytes(), "passphrase"),
            (pem("CERTIFICATE").into_bytes(), "a certificate"),
            (pem("OPENSSH PRIVATE KEY").into_bytes(), "SSH"),
            (pem(BODY.trim()).into_bytes(), "something else"),
            (key.replace("-----END", "").into_bytes(), "does not end"),
            (key.replace("KEY-----", "KEY---").into_bytes(), "does not end"),
            (key.replace("Qk1H", "Qk.1H").into_bytes(), "base64"),
            (
                key.replace("-----", "").into_bytes(),
                "-----BEGIN PRIVATE KEY-----",
            ),
            (vec![0x30, 0x82, 1, 2], "DER"),
        ] {
            let error = private_key(&bytes).unwrap_err();
            let said = format!("{error} {error:?}");
            assert!(said.contains(cause), "{cause}: {said}");
            assert!(!said.contains("TUlH") && !said.contains("84, 85"), "{said}");
        }
    }
}
