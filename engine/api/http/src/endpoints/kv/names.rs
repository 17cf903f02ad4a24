//! The response to `?keys`: key names, without those that the caller may not see.
//!
//! A short list, or a page, is sent whole. A longer one is written no faster than the client reads it.

use bytes::Bytes;
use curia_gateway::{Gateway, json_stream::JsonStream, key_stream::KeyStream};
use futures_lite::stream;
use http::StatusCode;
use wire::{Failure, Index, Query, ReadMode, Wait};

use super::{
    Outcome,
    pages::{self, Page},
};
use crate::{
    auth::{Folders, Principal},
    handler::context::Context,
    request::params::Params,
    response::{
        json::{self, Style},
        json_body::{JsonBody, may_gather},
        reply::{Content, Reply},
    },
};

/// Writes key names as a JSON array.
struct Names<G> {
    found: KeyStream,
    filter: Option<Filter<G>>,
    page: Page,
    style: Style,
    out: Vec<u8>,
    count: u64,
    /// The last name of a full page.
    last: Bytes,
    has_next_page: bool,
}

/// The ACL filter for key names.
struct Filter<G> {
    gateway: G,
    principal: Principal,
    folders: Folders,
    mode: ReadMode,
}

/// Answers with the names that were found. `hides_from`: the caller, if some may be hidden from it.
pub(super) async fn answer<G: Gateway>(
    context: &Context<G>,
    params: &Params<'_>,
    page: &Page,
    found: KeyStream,
    hides_from: Option<&Principal>,
    prefix_length: usize,
) -> Outcome<G> {
    let separator = params.separator.as_deref().unwrap_or_default();
    let freshness = params.freshness()?;
    let mut names = Names {
        found,
        filter: hides_from.map(|principal| Filter {
            gateway: context.gateway.clone(),
            principal: principal.clone(),
            folders: Folders::new(prefix_length, separator.as_bytes()),
            // A result older than `max_stale` was read from the leader.
            mode: match freshness.max_stale_ms {
                None => freshness.mode,
                Some(_) => ReadMode::Default,
            },
        }),
        page: page.clone(),
        style: context.style(params.pretty),
        out: Vec::from(*b"["),
        count: 0,
        last: Bytes::new(),
        has_next_page: false,
    };
    let mut charge = None;
    while names.write_slice().await? {
        if !may_gather(&names.out, &mut charge) && !page.is_bounded() {
            return Ok(Reply::json(Content::Text(names.into_body())));
        }
    }
    let reply = match names.count == 0 && prefix_length > 0 && !page.is_partial() {
        true => Reply::new(StatusCode::NOT_FOUND, Content::Empty),
        false => Reply::json(Content::Whole(names.out.into())),
    };
    Ok(match names.has_next_page {
        true => pages::with_next(reply, &names.last),
        false => reply,
    })
}

impl<G: Gateway> Names<G> {
    /// Writes the next names, or the end of the array. Returns whether more follows.
    async fn write_slice(&mut self) -> Result<bool, Failure> {
        let slice = self.found.next().await?;
        let is_over = slice.is_none();
        for name in slice.unwrap_or_default() {
            if let Some(filter) = &self.filter
                && !filter.sees(&name).await?
            {
                continue;
            }
            if self.page.is_full(self.count) {
                self.has_next_page = true;
                break;
            }
            json::string_element(&mut self.out, self.style, &name, self.count == 0);
            self.count += 1;
            if self.page.is_full(self.count) {
                self.last = name;
            }
        }
        let is_continuation = !is_over && !self.has_next_page;
        if !is_continuation {
            self.style.end_array(&mut self.out, self.count == 0);
        }
        Ok(is_continuation)
    }

    fn into_body(self) -> JsonBody {
        let pieces = stream::try_unfold(
            (self, true),
            |(mut names, mut is_continuation)| async move {
                if names.out.is_empty() && is_continuation {
                    is_continuation = names.write_slice().await?;
                }
                let piece = Bytes::from(std::mem::take(&mut names.out));
                Ok((is_continuation || !piece.is_empty())
                    .then_some((piece, (names, is_continuation))))
            },
        );
        // The pieces are already formatted.
        JsonBody::new(JsonStream::made(pieces), Style::Compact)
    }
}

impl<G: Gateway> Filter<G> {
    async fn sees(&self, name: &Bytes) -> Result<bool, Failure> {
        let read = |body| {
            self.gateway.read(Query {
                mode: self.mode,
                min_index: Index(0),
                wait: Wait::default(),
                body,
            })
        };
        self.folders.sees(&self.principal, name, read).await
    }
}
