//! Record queries that an agent runs for its own use, without authorization.

use curia_query::RecordQuery;
use wire::{Failure, Index, Query, QueryBody, ReadMode, Wait};

use super::internal;
use crate::{AnswerBody, Cluster};

/// Runs a query for this agent's own use, without authorization.
pub async fn ask<G: Cluster, T: serde::de::DeserializeOwned>(
    gateway: &G,
    mode: ReadMode,
    query: &RecordQuery,
) -> Result<T, Failure> {
    Ok(ask_after(gateway, mode, Wait::default(), query).await?.1)
}

/// The same as a blocking query; also returns the index of the answer.
pub(super) async fn ask_after<G: Cluster, T: serde::de::DeserializeOwned>(
    gateway: &G,
    mode: ReadMode,
    wait: Wait,
    question: &RecordQuery,
) -> Result<(Index, T), Failure> {
    ask_encoded(gateway, mode, wait, question.encode()).await
}

/// The same for a query of any family.
pub(super) async fn ask_encoded<G: Cluster, T: serde::de::DeserializeOwned>(
    gateway: &G,
    mode: ReadMode,
    wait: Wait,
    question: bytes::Bytes,
) -> Result<(Index, T), Failure> {
    let (index, document, _) = read_document(gateway, mode, wait, question).await?;
    Ok((index, document))
}

/// The index of the answer, its document, and the age of the state that has answered, ms.
pub(super) async fn read_document<G: Cluster, T: serde::de::DeserializeOwned>(
    gateway: &G,
    mode: ReadMode,
    wait: Wait,
    question: bytes::Bytes,
) -> Result<(Index, T, u64), Failure> {
    let query = Query {
        mode,
        min_index: Index(0),
        wait,
        body: QueryBody::Record(question),
    };
    let answer = gateway.read(query).await?;
    match answer.body {
        AnswerBody::Document(text) => parse(&text.whole().await?)
            .map(|document| (answer.index, document, answer.last_contact_ms)),
        _ => Err(internal("internal error: no document for a question")),
    }
}

/// Parses an answer of the state store. It is never inlined, so that all gateways share each type's decoder.
#[inline(never)]
pub(super) fn parse<'a, T: serde::Deserialize<'a>>(document: &'a [u8]) -> Result<T, Failure> {
    serde_json::from_slice(document).map_err(|error| internal(format!("internal error: {error}")))
}
