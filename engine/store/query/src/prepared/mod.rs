//! Reads for Consul's prepared query endpoints.
//!
//! A prepared query is returned as stored, with its indexes. The result's index is the table's, and a
//! blocking query wakes for its own prepared query, or for any of them if it reads the list. The secret
//! that a query is executed with is hidden unless the read says that the caller manages ACLs.
//!
//! [`PreparedQueryRead::Explain`] and [`PreparedQueryRead::Execute`] find a query by id, by name, or by
//! the template with the longest matching name prefix. Their result, an [`Explained`] or an
//! `Executed`, or `null`, is for the API layer, which still has to apply ACLs to it. They
//! never block.

mod execute;
#[cfg(test)]
mod tests;

use curia_definitions::prepared::template;
pub use curia_definitions::prepared::{
    Definition, Dns, Failover, ServiceQuery, Target, Template,
    template::{NAME_PREFIX_MATCH, TEMPLATE_REGEX_BYTES_MAX, check as check_template},
};
use curia_fsm::queries;
use curia_state::{
    RecordRow, Tables,
    records::PreparedQuery,
    schema::{Checks, Nodes, PreparedQueries, Services},
    table::TableDef,
};
pub use execute::Execution;
pub(crate) use execute::{outcome, selects};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use wire::Index;

use crate::{
    Subject,
    acl::HIDDEN,
    append,
    catalog::Planned,
    json,
    list::{Made, Rows},
    work,
};

/// A read of prepared queries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PreparedQueryRead {
    /// One, in a list: `GET /v1/query/<id>`. `null` where there is none.
    Get {
        /// The id.
        id: String,
        /// Secrets are hidden.
        hide_tokens: bool,
    },
    /// All: `GET /v1/query`.
    List {
        /// Secrets are hidden.
        hide_tokens: bool,
    },
    /// What a name stands for: `GET /v1/query/<id or name>/explain`.
    Explain {
        /// The id or name.
        asked: String,
        /// Secrets are hidden.
        hide_tokens: bool,
    },
    /// The instances that it finds: `GET /v1/query/<id or name>/execute`.
    Execute(Execution),
}

/// A query as Consul shows it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Shown {
    #[serde(flatten)]
    query: Definition,
    create_index: u64,
    modify_index: u64,
}

/// The result of a read by name.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
enum Resolved<T> {
    /// Why there is no answer.
    Failed(String),
    /// The answer.
    Query(T),
}

/// Why the query that a name stands for cannot be used.
#[derive(Debug, thiserror::Error)]
enum ResolveError {
    #[error("prepared query {0} cannot be read: {1}")]
    Unreadable(String, serde_json::Error),
    #[error("prepared query templates can only be resolved up by name, not by ID")]
    TemplateById,
    #[error(transparent)]
    Template(#[from] template::TemplateError),
}

/// What the API layer parses from the result of [`PreparedQueryRead::Explain`] or
/// [`PreparedQueryRead::Execute`]; `null` if no query has the name.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Explained<'a> {
    /// Why there is no answer; empty if there is one.
    pub failed: String,
    /// The query, rendered, or an [`Outcome`].
    #[serde(borrow)]
    pub query: Option<&'a RawValue>,
}

/// An execution's result, and the secret that it was to be executed with.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Outcome<'a> {
    /// The query's own token; empty if the caller's applies.
    pub token: String,
    /// What was found, as Consul shows it.
    #[serde(borrow)]
    pub executed: &'a RawValue,
}

impl From<PreparedQueryRead> for crate::RecordQuery {
    fn from(query: PreparedQueryRead) -> Self {
        Self::Queries(query)
    }
}

impl PreparedQueryRead {
    pub(crate) fn subject(&self) -> Subject {
        match self {
            Self::Get { id, .. } => of_id(id),
            _ => Subject::table(PreparedQueries::ID),
        }
    }

    pub(crate) fn index(&self, tables: &Tables) -> Index {
        const QUERIES: &str = PreparedQueries::NAME;
        match self {
            Self::Execute(_) => {
                tables.max_index(&[QUERIES, Nodes::NAME, Services::NAME, Checks::NAME])
            }
            _ => tables.max_index(&[QUERIES]),
        }
    }

    pub(crate) fn made(self, tables: &Tables) -> Made {
        Made::Whole(match self {
            Self::Get { id, hide_tokens } => {
                let found = queries::by_id(tables, &id);
                json(&found.map(|row| [shown(row, hide_tokens)]))
            }
            Self::List { hide_tokens } => {
                let rows = Rows::<PreparedQueries>::all(tables);
                return Made::of(rows, move |_, row, out| {
                    append(&shown(row, hide_tokens), out);
                });
            }
            Self::Explain { asked, hide_tokens } => {
                let explained = resolved(tables, &asked).map(|found| {
                    found.map(|(row, query)| {
                        let shown = with_indexes(&row, query, hide_tokens);
                        Resolved::Query(shown)
                    })
                });
                let failed = |why: ResolveError| Resolved::Failed(why.to_string());
                json(&explained.map(|explained| explained.unwrap_or_else(failed)))
            }
            Self::Execute(how) => return Made::planned(execution(tables, &how), tables),
        })
    }

    /// All of it.
    #[cfg(test)]
    fn answer(&self, tables: &Tables) -> Vec<u8> {
        let query = crate::RecordQuery::Queries(self.clone());
        query.answer(tables).expect("short")
    }
}

/// Plans [`PreparedQueryRead::Execute`].
pub(crate) fn execution(tables: &Tables, how: &Execution) -> Planned {
    let found = resolved(tables, &how.asked).ok_or("null")?;
    let (_, query) = found.map_err(|why| json(&Resolved::<()>::Failed(why.to_string())))?;
    let mut plan = outcome(tables, query, how);
    plan.head = [br#"{"Query":"#, &plan.head[..]].concat().into();
    plan.tail = [&plan.tail[..], b"}"].concat().into();
    Ok(plan)
}

/// The query that an id or a name stands for, rendered if it is a template.
fn resolved(
    tables: &Tables,
    asked: &str,
) -> Option<Result<(RecordRow<PreparedQuery>, Definition), ResolveError>> {
    let row = queries::resolve(tables, asked)?;
    work::rendered(row.encoded_bytes());
    let rendered = read(&row).and_then(|query| {
        match (row.is_template(), row.id.eq_ignore_ascii_case(asked)) {
            (false, _) => Ok(query),
            (true, true) => Err(ResolveError::TemplateById),
            (true, false) => {
                work::compiled(usize::from(!query.template.regexp.is_empty()));
                Ok(template::render(&query, asked)?)
            }
        }
    });
    Some(rendered.map(|query| (row, query)))
}

fn read(row: &PreparedQuery) -> Result<Definition, ResolveError> {
    Definition::of(row).map_err(|error| ResolveError::Unreadable(row.id.clone(), error))
}

fn shown(row: &PreparedQuery, hide_token: bool) -> Shown {
    // A body of another form was not written through curia's APIs. The fields that the state machine
    // understands are shown, so that the query can be found and deleted.
    let query = read(row).unwrap_or_else(|_| Definition {
        id: row.id.clone(),
        name: row.name.clone(),
        session: row.session.clone(),
        ..Definition::default()
    });
    with_indexes(row, query, hide_token)
}

fn with_indexes(row: &PreparedQuery, mut query: Definition, hide_token: bool) -> Shown {
    if hide_token && !query.token.is_empty() {
        HIDDEN.clone_into(&mut query.token);
    }
    Shown {
        query,
        create_index: row.create_index,
        modify_index: row.modify_index,
    }
}

/// The subjects of a query that was added, removed or changed.
pub(crate) fn touched(query: &PreparedQuery, each: &mut dyn FnMut(Subject)) {
    each(Subject::table(PreparedQueries::ID));
    each(of_id(&query.id));
}

fn of_id(id: &str) -> Subject {
    Subject::named(PreparedQueries::ID, &format!("id/{id}"))
}
