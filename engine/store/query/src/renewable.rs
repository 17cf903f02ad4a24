//! The lookup that precedes renewals: the node of each session, and the response to its renewal.
//!
//! A server asks only its own state, for all renewals that arrive together. The result is no JSON, so that it can be
//! divided without parsing. It has these fields for each id, with lengths in big-endian:
//!
//! ```text
//! +------------+------+------------+----------+
//! | length u32 | node | length u32 | response |     both are empty for a session that is left out
//! +------------+------+------------+----------+
//! ```

use bytes::{Buf, Bytes};
use curia_fsm::sessions::{self, RENEWED_AT_ONCE_MAX};
use curia_state::{
    Tables,
    canonical::{self, Canonical},
};
use wire::WireError;

use crate::{
    Document, QueryFamily, TooLong,
    list::Made,
    sessions::{USUAL_DOCUMENT_BYTES, append_info},
    work,
};

/// A session with a longer record is left out, bytes. That bounds the work of a query, which is one step of a shard.
pub const RENEWABLE_BYTES_MAX: usize = 2048;

/// The ids of at most [`RENEWED_AT_ONCE_MAX`] sessions. Only servers send it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenewableQuery(pub Vec<String>);

/// A session in the result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renewable {
    /// The name of its node.
    pub node: Bytes,
    /// The result of [`SessionQuery::Info`](crate::SessionQuery::Info).
    pub response: Bytes,
}

impl RenewableQuery {
    /// The body of a record query.
    pub fn encode(&self) -> Bytes {
        let mut body = Vec::new();
        self.0.pack(&mut body);
        QueryFamily::Renewable.tagged(&body)
    }

    pub(crate) fn decode(body: &[u8]) -> Result<Self, WireError> {
        let ids: Option<Vec<String>> = canonical::decode(body);
        let ids = ids.filter(|ids| ids.len() <= RENEWED_AT_ONCE_MAX);
        ids.map(Self).ok_or_else(|| WireError::Malformed {
            what: "question",
            why: format!("not a list of at most {RENEWED_AT_ONCE_MAX} session ids"),
        })
    }

    pub(crate) fn begin(self, tables: &Tables) -> Result<Document, TooLong> {
        work::visited(self.0.len());
        let mut out = Vec::with_capacity(self.0.len() * USUAL_DOCUMENT_BYTES);
        for id in &self.0 {
            match sessions::get(tables, id) {
                Some(session) if session.encoded_bytes() <= RENEWABLE_BYTES_MAX => {
                    append_field(&mut out, |out| out.extend(session.node.as_bytes()));
                    append_field(&mut out, |out| append_info(Some(session), out));
                }
                _ => out.extend([0; 2 * size_of::<u32>()]),
            }
        }
        Made::Whole(out).begin(tables)
    }
}

impl Renewable {
    /// Takes the part of the next id from a result. `None` if its session is left out, or the result has ended.
    pub fn take(result: &mut Bytes) -> Option<Self> {
        let node = take_field(result)?;
        let response = take_field(result)?;
        (!response.is_empty()).then_some(Self { node, response })
    }
}

fn append_field(out: &mut Vec<u8>, append: impl FnOnce(&mut Vec<u8>)) {
    let length_at = out.len();
    out.extend([0; size_of::<u32>()]);
    let start = out.len();
    append(out);
    let length = (out.len() - start) as u32;
    out[length_at..start].copy_from_slice(&length.to_be_bytes());
}

fn take_field(rest: &mut Bytes) -> Option<Bytes> {
    let length = rest.try_get_u32().ok()? as usize;
    (length <= rest.len()).then(|| rest.split_to(length))
}

#[cfg(test)]
mod tests {
    use curia_state::{Store, records::Session, schema::Sessions};

    use super::*;
    use crate::{RecordQuery, SessionQuery, ShardQuery};

    #[test]
    fn each_short_session_has_its_node_and_the_response_of_info() {
        let mut store = Store::new();
        let mut txn = store.begin();
        for (id, name) in [("a", "<\n>"), ("long", &*"n".repeat(RENEWABLE_BYTES_MAX))] {
            let session = Session {
                id: id.into(),
                name: name.into(),
                node: format!("node-{id}"),
                ..Session::default()
            };
            txn.put_record::<Sessions, _>(session).unwrap();
        }
        txn.commit();
        let info = RecordQuery::from(SessionQuery::Info { id: "a".into() });
        let found = Some(Renewable {
            node: "node-a".into(),
            response: info.answer(store.tables()).unwrap().into(),
        });
        let ids = ["a", "missing", "long", "A"].map(String::from);
        let query = ShardQuery::decode(&RenewableQuery(ids.to_vec()).encode()).unwrap();
        let mut result = query.begin(store.tables()).unwrap().text;
        let taken = ids.map(|_| Renewable::take(&mut result));
        assert_eq!(taken, [found.clone(), None, None, found]);
        assert!(result.is_empty());
    }

    #[test]
    fn a_query_has_at_most_renewed_at_once_max_ids() {
        let decoded = |count| ShardQuery::decode(&RenewableQuery(vec!["a".into(); count]).encode());
        assert!(decoded(RENEWED_AT_ONCE_MAX).is_ok());
        assert!(decoded(RENEWED_AT_ONCE_MAX + 1).is_err());
    }
}
