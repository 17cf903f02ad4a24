//! What do all endpoints about records have in common?
//!
//! A [`Call`] is one request to one of them: it is admitted, its body is taken in, its question is
//! read with Consul's headers, its command is committed. What the request means is its family's:
//! each family of endpoints (`/v1/session/…`) has a module, which gets the rest of the path.

use std::{borrow::Cow, cell::Cell, rc::Rc, time::Duration};

use bytes::Bytes;
use futures_lite::FutureExt;
use glommio::timer::sleep;
use http::{Method, StatusCode, request::Parts};
use wire::{Failure, FailureKind, QueryBody, limits};

use super::{
    acl::{self, Need, Sieve, Sifted, Who},
    admission::Admitted,
    agent_calls, autopilot,
    body::Upload,
    catalog, config, coordinates,
    failure::Refusal,
    json,
    link::{Link, Phase},
    params::{self, Decisive, Params},
    queries,
    reads::{self, Asked},
    reply::{Content, Meta, Reply},
    routes::ROUTES,
    serve::{Inner, not_allowed},
    sessions, snapshot,
    streams::Lifeline,
    tenant,
    texts::TextBody,
    usage,
};
use crate::{
    documents::Question,
    fsm::{records::RecordOp, sessions::SessionVerb},
    server::{
        acl::sees_all,
        gateway::{AnswerBody, Gateway, Written},
        meters::Timed,
        text::Text,
    },
};

/// Longest body of a request about records, bytes.
pub(super) const RECORD_BODY_BYTES_MAX: usize = 512 * 1024;

/// How long a long list is still made for a client that has closed its sending side: it may wait, or be gone.
const GONE_GRACE: Duration = Duration::from_secs(1);

/// A family of endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    /// `/v1/acl/`.
    Acl,
    /// `/v1/agent/`.
    Agent,
    /// `/v1/operator/autopilot/`.
    Autopilot,
    /// `/v1/catalog/`.
    Catalog,
    /// `/v1/config/`.
    Config,
    /// `/v1/coordinate/`.
    Coordinate,
    /// `/v1/event/`.
    Event,
    /// `/v1/health/`.
    Health,
    /// `/v1/query`.
    Query,
    /// `/v1/session/`.
    Session,
    /// `/v1/snapshot`.
    Snapshot,
    /// `/v1/operator/usage`.
    Usage,
}

impl Family {
    const ALL: &[Self] = &[
        Self::Acl,
        Self::Agent,
        Self::Autopilot,
        Self::Catalog,
        Self::Config,
        Self::Coordinate,
        Self::Event,
        Self::Health,
        Self::Query,
        Self::Session,
        Self::Snapshot,
        Self::Usage,
    ];

    /// Its name in paths.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Acl => "acl",
            Self::Agent => "agent",
            Self::Autopilot => "operator/autopilot",
            Self::Catalog => "catalog",
            Self::Config => "config",
            Self::Coordinate => "coordinate",
            Self::Event => "event",
            Self::Health => "health",
            Self::Query => "query",
            Self::Session => "session",
            Self::Snapshot => "snapshot",
            Self::Usage => "operator/usage",
        }
    }

    /// The family of a path below `/v1/`, and what follows its name.
    pub(super) fn of(path: &[u8]) -> Option<(Self, &[u8])> {
        if path == b"operator/usage" {
            return Some((Self::Usage, b""));
        }
        if let Some(rest) = path.strip_prefix(b"operator/autopilot/") {
            return Some((Self::Autopilot, rest));
        }
        let slash = path.iter().position(|byte| *byte == b'/');
        let (name, rest) = match slash {
            Some(at) => (&path[..at], &path[at + 1..]),
            None => (path, &b""[..]),
        };
        let family = Self::ALL
            .iter()
            .find(|family| family.name().as_bytes() == name)?;
        Some((*family, rest))
    }
}

/// The answer to a call.
pub(super) type Outcome<G> = Result<Reply<<G as Gateway>::Rows>, Refusal>;

/// One request about records.
pub(super) struct Call<'c, G: Gateway> {
    pub(super) inner: &'c Inner<G>,
    pub(super) parts: &'c Parts,
    pub(super) params: Params<'c>,
    pub(super) link: &'c Rc<Link>,
    body: &'c mut Upload,
    admitted: &'c mut Option<Admitted>,
    /// What the endpoint needs; nothing with ACLs off.
    need: Need<'c>,
    /// Who asks, once that was looked at.
    who: Option<Who>,
    /// Once a document was sifted: something was left out, and whoever asks is to know.
    sifted: &'c Cell<Option<bool>>,
}

/// Answers a request to a family of endpoints. `route`: what follows the family's name, and its place
/// in [`ROUTES`].
pub(super) async fn answer<G: Gateway>(
    inner: &Inner<G>,
    link: &Rc<Link>,
    parts: &Parts,
    body: &mut Upload,
    admitted: &mut Option<Admitted>,
    route: (Family, &str, Option<usize>),
) -> Outcome<G> {
    let (family, rest, served) = route;
    let Some(served) = served else {
        return Err(unknown());
    };
    if let Some(reply) = not_allowed(&parts.method, ROUTES[served].methods) {
        return Ok(reply);
    }
    let sifted = Cell::new(None);
    let need = acl::need_of(&parts.method, family, rest, &inner.info.node_name);
    let mut call = Call {
        need: need.clone(),
        who: None,
        sifted: &sifted,
        inner,
        parts,
        params: asked_for(parts, family, rest, &inner.info.datacenter)?.within(&inner.limits()),
        link,
        body,
        admitted,
    };
    call.check_path().await?;
    // Each in a box of its own: a connection keeps room for its largest answer as long as it
    // lives, and a waiter of one family should not pay for the needs of another.
    let reply = match family {
        Family::Acl => Box::pin(acl::answer(call, rest)).await,
        Family::Agent => Box::pin(agent_calls::answer(call, rest)).await,
        Family::Autopilot => Box::pin(autopilot::answer(call, rest)).await,
        Family::Catalog => Box::pin(catalog::answer(call, rest)).await,
        Family::Coordinate => Box::pin(coordinates::answer(call, rest)).await,
        Family::Event => Box::pin(agent_calls::event(call, rest)).await,
        Family::Health => Box::pin(catalog::health(call, rest)).await,
        Family::Config => Box::pin(config::answer(call, rest)).await,
        Family::Query => Box::pin(queries::answer(call, rest)).await,
        Family::Session => Box::pin(sessions::answer(call, rest)).await,
        Family::Snapshot => Box::pin(snapshot::answer(call)).await,
        Family::Usage => Box::pin(usage::answer(call)).await,
    };
    match (sifted.get(), need) {
        (None, Need::Sieve(sieve)) if inner.guard.is_some() => {
            sift_reply(inner, parts, sieve, reply?).await
        }
        (told, _) => Ok(reply?.filtered(told == Some(true))),
    }
}

/// What the query string asks of an endpoint. What is asked of this very server is answered whatever
/// datacenter is named: Consul's client names its own in every request.
fn asked_for<'p>(
    parts: &'p Parts,
    family: Family,
    rest: &str,
    datacenter: &str,
) -> Result<Params<'p>, Refusal> {
    let is_own = match family {
        Family::Agent => true,
        Family::Event => rest == "list",
        Family::Catalog => rest == "datacenters",
        _ => false,
    };
    let decisive: Decisive = match family {
        Family::Agent => params::OF_AGENTS,
        Family::Autopilot | Family::Config => params::OF_KEYS,
        Family::Event => params::OF_EVENTS,
        _ => &[],
    };
    Params::of(parts, (!is_own).then_some(datacenter), decisive)
}

/// Leaves out what may not be seen of an answer that did not come through a question, such as
/// what an agent knows of itself.
async fn sift_reply<G: Gateway>(
    inner: &Inner<G>,
    parts: &Parts,
    sieve: Sieve,
    mut reply: Reply<G::Rows>,
) -> Outcome<G> {
    let Content::Whole(body) = &reply.content else {
        return Ok(reply);
    };
    if !matches!(body.first(), Some(b'[' | b'{')) {
        return Ok(reply);
    }
    let params = Params::parse(parts.uri.query())?;
    let who = inner.who(parts, &params).await?;
    let Sifted { json, filtered } = sieve.sift(&who, body.clone())?;
    reply.content = Content::Whole(json);
    Ok(reply.filtered(filtered && who.is_told_of_filters()))
}

impl<G: Gateway> Call<'_, G> {
    /// The answer to a method that the endpoint does not know.
    pub(super) fn unless(&self, allowed: &[Method]) -> Option<Reply<G::Rows>> {
        not_allowed(&self.parts.method, allowed)
    }

    /// The answer to a path that names nothing in its family.
    pub(super) fn unknown(&self) -> Outcome<G> {
        Err(unknown())
    }

    /// Takes in the request's body, which says what to do in JSON.
    pub(super) async fn body(&mut self) -> Result<Bytes, Refusal> {
        let body = self.payload().await?;
        tenant::only_in(&body)?;
        Ok(body)
    }

    /// Takes in the request's body, whatever it is.
    pub(super) async fn payload(&mut self) -> Result<Bytes, Refusal> {
        let inner = self.inner;
        let announced = self.body.announced(RECORD_BODY_BYTES_MAX)?;
        *self.admitted = Some(Admitted::new(&inner.load, &inner.limits(), announced)?);
        self.link.enter(Phase::Body);
        let body = self.body.read(self.link, RECORD_BODY_BYTES_MAX).await?;
        self.link.enter(Phase::Serving);
        Ok(body)
    }

    /// Refuses a body that says that it is longer than `max` bytes.
    pub(super) fn announced(&self, max: usize) -> Result<(), Refusal> {
        self.body.announced(max).map(drop)
    }

    /// The next piece of a body that is too long to be gathered; `None` at its end. Each has the time that
    /// other bodies have as a whole.
    pub(super) async fn next_piece(&mut self) -> Result<Option<Bytes>, Refusal> {
        self.link.enter(Phase::Body);
        let piece = self.body.next_piece(self.link).await;
        self.link.enter(Phase::Serving);
        piece
    }

    /// Refuses what the path alone shows to be without right.
    async fn check_path(&mut self) -> Result<(), Refusal> {
        if self.inner.guard.is_none() || self.need == Need::Nothing {
            return Ok(());
        }
        self.admit(false)?;
        let who = self.who().await?;
        let inner = self.inner;
        let node = &inner.info.node_name;
        let checked = acl::check_path(&inner.gateway, &who, &self.need, node).await;
        // What follows is admitted with its own size or wait.
        *self.admitted = None;
        Ok(checked?)
    }

    /// Who asks.
    pub(super) async fn who(&mut self) -> Result<Who, Refusal> {
        if let Some(who) = &self.who {
            return Ok(who.clone());
        }
        let who = self.inner.who(self.parts, &self.params).await?;
        self.who = Some(who.clone());
        Ok(who)
    }

    /// Who asks, by the rights of this moment: for after a wait.
    pub(super) async fn who_now(&mut self) -> Result<Who, Refusal> {
        self.who = None;
        self.who().await
    }

    /// The token that the request brought; empty with ACLs off.
    pub(super) fn brought(&self) -> &str {
        match &self.inner.guard {
            Some(_) => acl::brought(&self.parts.headers, self.params.get("token")).unwrap_or(""),
            None => "",
        }
    }

    /// The token that was shown, or stands for none.
    pub(super) fn secret(&self) -> Cow<'_, str> {
        let brought = acl::brought(&self.parts.headers, self.params.get("token"));
        match &self.inner.guard {
            Some(guard) => guard.token_of(brought),
            None => Cow::Borrowed(""),
        }
    }

    /// What of a document whoever asks may see, with the rights that they have now: those of when
    /// a wait began may be gone, as a whole or in part. `question`: what it answers, if it may be long.
    pub(super) async fn sifted(
        &mut self,
        waited: bool,
        mut text: Text,
        question: Option<&Question>,
    ) -> Result<Text, Refusal> {
        if self.inner.guard.is_none() {
            return Ok(text);
        }
        if waited && self.need != Need::Nothing {
            let who = self.who_now().await?;
            let (gateway, node) = (&self.inner.gateway, &self.inner.info.node_name);
            acl::check_path(gateway, &who, &self.need, node).await?;
        }
        let Need::Sieve(sieve) = self.need else {
            return Ok(text);
        };
        let who = self.who().await?;
        let sees_all = question.is_some_and(|question| sees_all(&who, question));
        self.gather(&mut text).await?;
        let (text, filtered) = sieve.sift_text(&who, text, sees_all).await?;
        let told = filtered && who.is_told_of_filters();
        self.sifted.set(Some(told));
        Ok(text)
    }

    /// Takes in the request's body as JSON of this form.
    pub(super) async fn json<T: serde::de::DeserializeOwned>(&mut self) -> Result<T, Refusal> {
        decode(&self.body().await?)
    }

    /// Asks a question in the mode and with the wait that the request wants.
    pub(super) async fn read(&mut self, question: Question) -> Outcome<G> {
        let asked = Asked::parse(&self.params)?;
        let (meta, text) = self.ask_list(asked, question).await?;
        Ok(Reply::json(self.content(text).await?).meta(meta))
    }

    /// Asks a question; the compact document and what surrounds it.
    pub(super) async fn ask(
        &mut self,
        asked: Asked,
        question: Question,
    ) -> Result<(Meta, Bytes), Refusal> {
        let (meta, text) = self.ask_list(asked, question).await?;
        Ok((meta, text.whole().await?))
    }

    /// The same where the document may be of any length.
    pub(super) async fn ask_list(
        &mut self,
        asked: Asked,
        question: Question,
    ) -> Result<(Meta, Text), Refusal> {
        self.admit(asked.waits())?;
        let body = QueryBody::Record(question.encode());
        let answer = reads::read(&self.inner.gateway, self.link, asked, body).await?;
        let meta = Meta::of(&answer);
        match answer.body {
            AnswerBody::Document(text) => {
                let text = self.sifted(asked.waits(), text, Some(&question)).await?;
                Ok((meta, text))
            }
            _ => Err(Refusal::internal(
                "internal error: no document for a question",
            )),
        }
    }

    /// Has a command committed and applied. `said` stands before the reason of a refusal, as
    /// Consul's endpoints differ in it.
    pub(super) async fn write(
        &mut self,
        op: &RecordOp,
        said: &'static str,
    ) -> Result<Written, Refusal> {
        self.admit(false)?;
        if self.need == Need::Command {
            let who = self.who().await?;
            acl::check_command(&self.inner.gateway, &who, op).await?;
        }
        let _doing = timed(op).map(|what| self.inner.meter.begin(what));
        let written = self.inner.gateway.record(op.encode()).await;
        written.map_err(|failure| refused(failure, said))
    }

    /// A document of any length in the style that was asked for. One that one reply holds leaves
    /// whole; a longer one piece by piece.
    pub(super) async fn content(&self, mut text: Text) -> Result<Content<G::Rows>, Refusal> {
        Ok(match self.gather(&mut text).await? {
            true => Content::Whole(self.styled(text.whole().await?)),
            false => Content::Text(TextBody::new(text, self.inner.style(self.params.pretty))),
        })
    }

    /// Waits until there is as much of a document as one reply holds, or all; whether it is all. Of a list that
    /// leaves nothing this makes every slice, so it ends when the client has gone.
    async fn gather(&self, text: &mut Text) -> Result<bool, Refusal> {
        if text.is_whole() {
            return Ok(true);
        }
        let gathered = async {
            let all = text.gather(limits::REPLY_BYTES_MAX).await;
            all.map_err(Refusal::from)
        };
        let gone = async {
            self.link.ended().await;
            sleep(GONE_GRACE).await;
            Err(Refusal::internal("the client has gone"))
        };
        // In a box: nearly all are whole, and who waits for one keeps no room for this.
        Box::pin(gathered.or(gone)).await
    }

    /// A document in the style that was asked for.
    pub(super) fn styled(&self, compact: Bytes) -> Bytes {
        json::styled(compact, self.inner.style(self.params.pretty))
    }

    /// Admits an answer that goes on until somebody leaves, among the watches.
    pub(super) fn admit_watch(&mut self) -> Result<(), Refusal> {
        let (load, limits) = (&self.inner.load, self.inner.limits());
        *self.admitted = None;
        *self.admitted = Some(Admitted::watching(load, &limits)?);
        Ok(())
    }

    /// Admits an archive to be made or restored.
    pub(super) fn admit_archive(&mut self) -> Result<(), Refusal> {
        let (load, limits) = (&self.inner.load, self.inner.limits());
        *self.admitted = None;
        *self.admitted = Some(Admitted::archive(load, &limits)?);
        Ok(())
    }

    /// What such an answer depends on.
    pub(super) fn lifeline(&self) -> Lifeline<G> {
        Lifeline {
            link: Rc::clone(self.link),
            stopping: Rc::clone(&self.inner.stopping),
            rights: self.inner.rights(self.parts, &self.params),
            node: self.inner.info.node_name.clone(),
        }
    }

    pub(super) fn admit(&mut self, waits: bool) -> Result<(), Refusal> {
        let (load, limits) = (&self.inner.load, self.inner.limits());
        if waits {
            *self.admitted = Some(Admitted::waiting(load, &limits)?);
        } else if self.admitted.is_none() {
            *self.admitted = Some(Admitted::new(load, &limits, 0)?);
        }
        Ok(())
    }
}

fn unknown() -> Refusal {
    Refusal::new(
        StatusCode::NOT_FOUND,
        "Invalid URL path: not a recognized HTTP API endpoint\n",
    )
}

/// What a command is timed as.
fn timed(op: &RecordOp) -> Option<Timed> {
    Some(match op {
        RecordOp::Register(_) => Timed::CatalogRegister,
        RecordOp::Deregister(_) => Timed::CatalogDeregister,
        RecordOp::Session(request) => match request.op {
            SessionVerb::Renew => Timed::SessionRenew,
            _ => Timed::SessionApply,
        },
        _ => return None,
    })
}

fn refused(failure: Failure, said: &'static str) -> Refusal {
    match failure.kind {
        FailureKind::Refused => Refusal::internal(format!("{said}{}", failure.message)),
        _ => failure.into(),
    }
}

/// A body as JSON of this form. Consul's words for what is not.
pub(super) fn decode<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    serde_json::from_slice(body)
        .map_err(|error| Refusal::bad(format!("Request decode failed: {error}")))
}
