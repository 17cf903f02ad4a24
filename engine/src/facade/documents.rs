//! Queries on records and their JSON results.

pub use curia_query::{
    AclQuery as AclQuestion, AgentQuery as AgentQuestion, CatalogQuery as CatalogQuestion,
    ConfigQuery as ConfigQuestion, CoordinatesQuery as CoordinatesQuestion, Document, NodeHealth,
    NodeRows, PreparedQueryRead as QueriesQuestion, RecordQuery as Question, Rest,
    SessionQuery as SessionQuestion, Subject, TooLong, UsageQuery as UsageQuestion,
};

/// Queries on tokens, policies and roles.
pub mod acl {
    pub use curia_query::acl::{
        AclQuery as AclQuestion, Duties, ENDED_TOKENS_MAX, HIDDEN, Resolved, View,
    };
}

/// The agent's queries on the catalog.
pub mod agent {
    pub use curia_query::agent::{AgentQuery as AgentQuestion, NodeHealth, NodeRows};
}

/// Snapshot archives in Consul's format.
pub mod archive {
    pub use curia_archive::{ArchiveError, ConvertError, Records, convert};

    /// Packs and unpacks the gzip and tar container of a snapshot archive.
    pub mod container {
        pub use curia_archive::container::{
            BESIDE_ROWS_BYTES_MAX, Configuration, Meta, SMALL_FILE_BYTES_MAX, Server, pack, unpack,
        };
    }

    /// Summarizes a snapshot archive without keeping its contents.
    pub mod survey {
        pub use curia_archive::inspect::{KeyGroups, Stats, Survey, survey};
    }
}

/// Catalog and health queries.
pub mod catalog {
    pub use curia_query::catalog::{
        About, CatalogQuery as CatalogQuestion, Elsewhere, Instances, Narrow,
    };
}

/// Queries on config entries.
pub mod config {
    pub use curia_query::config::ConfigQuery as ConfigQuestion;
}

/// Queries on network coordinates.
pub mod coordinates {
    pub use curia_query::coordinates::CoordinatesQuery as CoordinatesQuestion;
}

/// Prepared queries.
pub mod queries {
    pub use curia_query::prepared::{
        Definition, Dns, Execution, Explained, Failover, NAME_PREFIX_MATCH, Outcome,
        PreparedQueryRead as QueriesQuestion, ServiceQuery, TEMPLATE_REGEX_BYTES_MAX, Target,
        Template, check_template,
    };
}

/// Queries on sessions.
pub mod sessions {
    pub use curia_query::sessions::SessionQuery as SessionQuestion;
}

/// The usage query.
pub mod usage {
    pub use curia_query::usage::UsageQuery as UsageQuestion;
}

/// Subjects.
pub mod subjects {
    pub use curia_query::subjects::{Subject, touched};
}

/// Builds the `/v1/txn` response for a transaction on records and keys.
pub mod txn {
    pub use curia_query::txn::{failed, is_failure, result};
}

/// Parses and formats durations as Go does.
pub mod durations {
    pub use curia_syntax::durations::{parse_duration, print_duration};
}
