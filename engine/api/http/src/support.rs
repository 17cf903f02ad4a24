//! What the handlers of `curia-admin` use of this crate.

pub use crate::{
    connection::admission::Demand,
    endpoints::{
        agent::X_CURIA_WARNING,
        catalog::named,
        kv::{check_key, must_read},
        native::with_affiliation,
        routes::timers,
        txn::Level,
    },
    error::HttpError,
    handler::{
        call::{Call, decode},
        context::Context,
        request::Outcome,
        route::CallHandler,
    },
    request::{
        ids::check_uuid,
        lenient_json::check_fields,
        params::{Freshness, Params},
        reads::{self, ReadOptions},
        unsupported::refusal as unsupported_path,
    },
    response::{
        json::{Style, document},
        json_body::JsonBody,
        reply::{Content, Meta, Reply},
        sse::EventsBody,
        streams::Lifeline,
    },
};
