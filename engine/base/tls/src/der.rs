//! Splits and joins DER values.
//!
//! Keys and algorithms are found by position, so that this also works on a certificate that no parser accepts.

use x509_parser::asn1_rs::{Any, FromDer};

pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const SEQUENCE: u8 = 0x30;
/// The explicit tags `[0]` and `[1]`.
pub(crate) const CONTEXT: [u8; 2] = [0xa0, 0xa1];

/// One value.
#[derive(Clone, Copy)]
pub(crate) struct Value<'a> {
    pub(crate) tag: u8,
    pub(crate) content: &'a [u8],
    /// With its tag and length.
    pub(crate) encoded: &'a [u8],
}

/// The values in `bytes`, up to the first malformed one.
pub(crate) fn values(mut bytes: &[u8]) -> impl Iterator<Item = Value<'_>> {
    std::iter::from_fn(move || {
        let (rest, any) = Any::from_der(bytes).ok()?;
        let encoded = &bytes[..bytes.len() - rest.len()];
        bytes = rest;
        Some(Value {
            tag: encoded[0],
            content: any.data,
            encoded,
        })
    })
}

/// The fields of the sequence that `bytes` begin with.
pub(crate) fn fields(bytes: &[u8]) -> impl Iterator<Item = Value<'_>> {
    let sequence = values(bytes).next().filter(|it| it.tag == SEQUENCE);
    values(sequence.map_or(&[], |it| it.content))
}

/// Encodes a value whose content is the concatenation of `parts`.
pub(crate) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = content.len().to_be_bytes();
    let length = &length[content.len().leading_zeros() as usize / 8..];
    match content.len() {
        short @ ..0x80 => [&[tag, short as u8][..], &content].concat(),
        _ => [&[tag, 0x80 | length.len() as u8][..], length, &content].concat(),
    }
}

/// A certificate's SubjectPublicKeyInfo.
pub(crate) fn public_key_info(certificate: &[u8]) -> Option<&[u8]> {
    let signed = fields(fields(certificate).next()?.encoded);
    // After the optional version: serial number, algorithm, issuer, validity and subject.
    let mut signed = signed.skip_while(|it| it.tag == CONTEXT[0]);
    Some(signed.nth(5)?.encoded)
}

/// The content of the identifier of the algorithm that a certificate is signed with.
pub(crate) fn signature_algorithm(certificate: &[u8]) -> Option<&[u8]> {
    Some(fields(certificate).nth(1)?.content)
}
