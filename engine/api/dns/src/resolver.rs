//! Answers questions from the catalog, and passes the others to the recursors.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::IpAddr,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use curia_acl::ANONYMOUS_SECRET;
use curia_config::dns::DnsOptions;
use curia_gateway::{
    auth::unix_time_ns,
    metrics::{Counted, Meter, Timed},
};
use curia_link::lists::{Interface, Lists};
use curia_registry::tokens::{Tokens, View};
use curia_runtime::{
    log_throttle::{LogThrottle, left_out},
    timer::sleep,
};
use futures_lite::FutureExt;
use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{DNSClass, Name, RecordType},
};
use serde::de::IgnoredAny;

use crate::{
    answer::{Answer, Encoded, Group},
    cache::{Cache, Entry, FALLBACK_UNUSED_MAX, Key, UNUSED_MAX},
    catalog::{Catalog, Document, Read, ReadError, Subject},
    instances::{Members, of_execution, of_service},
    outage::{Fetched, Slot},
    records::{Records, host_name},
    recursor::Recursors,
    request::{Request, Transport},
    response,
    route::{Lookup, Question, Route},
};

/// Host names whose addresses are looked up for one answer.
pub(crate) const ALIASES_MAX: usize = 8;
/// Length of a chain of CNAME records within the domain that is followed, as in Consul.
pub(crate) const ALIAS_DEPTH_MAX: usize = 3;
/// Services with an instance at the address that one PTR lookup searches for a visible instance.
pub(crate) const POINTER_SERVICES_MAX: usize = 64;
/// Instances that are drawn from a prepared query whose whole result is too large. No DNS message holds more.
pub(crate) const DRAWN_INSTANCES_MAX: u64 = 4096;
/// With `use_cache`: how long an answer is used without a read, and how long a read may then take.
pub(crate) const CACHE_REFRESH: Duration = Duration::from_secs(1);
/// A read counts as stale when its server has not heard from the leader for this long, as in Consul.
const STALE_COUNTED_AFTER: Duration = Duration::from_secs(5);
/// Between two log lines about failed lookups.
const WARNINGS_PAUSE: Duration = Duration::from_secs(10);

/// What DNS needs of its agent.
pub struct Sources {
    /// The catalog.
    pub catalog: Box<dyn Catalog>,
    /// The table that has the results for an outage.
    pub lists: Rc<Lists>,
    /// The agent's tokens. Lookups use `dns`, else `default`, else the anonymous token.
    pub tokens: Arc<Tokens>,
    /// The agent's datacenter.
    pub datacenter: String,
    /// Where lookups are measured.
    pub meter: Meter,
}

/// What a reload replaces.
struct Settings {
    options: DnsOptions,
    domains: Vec<Name>,
    cache: Cache,
}

impl Settings {
    fn new(options: DnsOptions) -> Rc<Self> {
        let domains = options.domains.iter().filter_map(|it| host_name(it));
        Rc::new(Self {
            domains: domains.collect(),
            options,
            cache: Cache::default(),
        })
    }
}

/// Answers requests.
pub(crate) struct Resolver {
    sources: Sources,
    tokens: View,
    settings: RefCell<Rc<Settings>>,
    recursors: Recursors,
    warnings: LogThrottle,
}

impl Resolver {
    pub(crate) fn new(sources: Sources, options: DnsOptions) -> Self {
        Self {
            tokens: View::new(Arc::clone(&sources.tokens)),
            sources,
            settings: RefCell::new(Settings::new(options)),
            recursors: Recursors::default(),
            warnings: LogThrottle::new(WARNINGS_PAUSE),
        }
    }

    pub(crate) fn configure(&self, options: &DnsOptions) {
        if self.settings.borrow().options != *options {
            self.settings.replace(Settings::new(options.clone()));
        }
    }

    /// Lets unused answers expire. Call it at each [`SWEEP_INTERVAL`](crate::cache::SWEEP_INTERVAL).
    pub(crate) fn sweep(&self) {
        let settings = self.settings.borrow();
        if self.sources.catalog.is_reachable() {
            settings.cache.sweep(match settings.options.use_cache {
                true => FALLBACK_UNUSED_MAX,
                false => UNUSED_MAX,
            });
        }
    }

    pub(crate) fn route(&self, Request { query, .. }: &Request) -> Route {
        Route::of(
            query.name(),
            query.query_type(),
            &self.settings.borrow().domains,
        )
    }

    /// The responses to requests that have the same question. There are several only if the route is shared.
    pub(crate) async fn respond(&self, route: &Route, requests: &[Request]) -> Vec<Vec<u8>> {
        let (started, first) = (Instant::now(), &requests[0]);
        let settings = Rc::clone(&self.settings.borrow());
        let tokens = self.tokens.now();
        let token = tokens.dns.as_ref().or(tokens.default.as_ref());
        let resolution = Resolution {
            resolver: self,
            settings: &settings,
            token: token.map_or(ANONYMOUS_SECRET, |token| token.expose()),
            client: first.client(),
        };
        let answer = match resolution.answer(route, first).await {
            Ok(Some(answer)) => answer,
            Ok(None) => {
                let forwarded = (self.recursors).forward(first, &settings.options);
                match Box::pin(forwarded).await {
                    Ok(response) => return vec![response],
                    Err(why) => return self.fail(requests, &why),
                }
            }
            Err(ReadError::NotFound) => Rc::new(Answer::empty(ResponseCode::NXDomain)),
            Err(ReadError::Denied(why)) => {
                return self.fail(requests, &format!("{why}; check the dns or default token"));
            }
            Err(ReadError::Failed(why) | ReadError::TooLarge(why)) => {
                return self.fail(requests, &why);
            }
        };
        let answer = resolution.with_soa(route, answer);
        let timed = match route {
            Route::Domain(_) => Some(Timed::DnsDomainQuery),
            Route::Reverse(_) => Some(Timed::DnsPtrQuery),
            Route::Outside => None,
        };
        if let Some(timed) = timed {
            (self.sources.meter).took(timed, started.elapsed(), requests.len() as u32);
        }
        self.encode(requests, &answer, &settings)
    }

    /// SERVFAIL for each of the requests, with the reason in the log.
    pub(crate) fn fail(&self, requests: &[Request], why: &str) -> Vec<Vec<u8>> {
        if let Some(others) = self.warnings.admit(Instant::now()) {
            let (name, others) = (requests[0].query.name().to_ascii(), left_out(others));
            log::warn!(target: "agent.dns", "cannot answer {name}: {why}{others}");
        }
        let answer = Answer::empty(ResponseCode::ServFail);
        self.encode(requests, &answer, &self.settings.borrow())
    }

    fn encode(&self, requests: &[Request], answer: &Answer, settings: &Settings) -> Vec<Vec<u8>> {
        let encode = |request| response::encode(request, answer, &settings.options);
        requests.iter().map(encode).collect()
    }
}

/// The work on one question.
struct Resolution<'a> {
    resolver: &'a Resolver,
    settings: &'a Settings,
    token: &'a str,
    client: IpAddr,
}

type Found = Result<Rc<Answer>, ReadError>;

impl Resolution<'_> {
    /// `None` if the request is for the recursors.
    async fn answer(
        &self,
        route: &Route,
        request: &Request,
    ) -> Result<Option<Rc<Answer>>, ReadError> {
        let query = &request.query;
        let recurses = !self.settings.options.recursors.is_empty();
        let is_internet = matches!(query.query_class(), DNSClass::IN | DNSClass::ANY);
        let code = match (route, query.query_type()) {
            _ if request.edns_version() > 0 => ResponseCode::BADVERS,
            (_, RecordType::AXFR | RecordType::IXFR) => ResponseCode::NotImp,
            (Route::Domain(question), _) if is_internet => {
                return self.in_domain(question).await.map(Some);
            }
            (Route::Domain(_), _) => ResponseCode::Refused,
            (Route::Reverse(Some(ip)), kind) => match Box::pin(self.pointer(query, *ip)).await {
                Ok(Some(record)) if matches!(kind, RecordType::PTR | RecordType::ANY) => {
                    return Ok(Some(Rc::new(Answer::of(vec![Group::of(record)]))));
                }
                Ok(Some(_)) => ResponseCode::NoError,
                _ if recurses => return Ok(None),
                Ok(None) => ResponseCode::NXDomain,
                Err(error) => return Err(error),
            },
            _ if recurses => return Ok(None),
            (Route::Reverse(None), _) => ResponseCode::NXDomain,
            (Route::Outside, _) => ResponseCode::Refused,
        };
        Ok(Some(Rc::new(Answer::empty(code))))
    }

    async fn in_domain(&self, question: &Question) -> Found {
        match question.kind {
            RecordType::SOA | RecordType::NS => Box::pin(self.authorities(question)).await,
            _ => self.look_up(question, ALIAS_DEPTH_MAX).await,
        }
    }

    /// Adds the SOA record to a negative answer, which tells resolvers how long to cache it (RFC 2308).
    fn with_soa(&self, route: &Route, answer: Rc<Answer>) -> Rc<Answer> {
        let is_negative = answer.groups.is_empty()
            && matches!(answer.code, ResponseCode::NoError | ResponseCode::NXDomain);
        let domain = match route {
            Route::Domain(question) => Some(&question.domain),
            // As in Consul, a reverse lookup has the SOA of the domain.
            _ => self.settings.domains.first(),
        };
        let Some(domain) = domain.filter(|_| is_negative) else {
            return answer;
        };
        let group = Group {
            authorities: self.soa(domain),
            ..Group::default()
        };
        Rc::new(Answer {
            code: answer.code,
            per_client: answer.per_client,
            ..Answer::of(vec![group])
        })
    }

    fn soa(&self, domain: &Name) -> Vec<Encoded> {
        let serial = (unix_time_ns() / 1_000_000_000) as u32;
        Vec::from_iter(
            self.own_records(domain, RecordType::SOA, domain)
                .authority(serial),
        )
    }

    /// The domain's NS or SOA records. As in Consul, they are the answer for any name in it.
    async fn authorities(&self, question: &Question) -> Found {
        let of_domain = Question {
            name: question.domain.clone(),
            kind: RecordType::NS,
            domain: question.domain.clone(),
            datacenter: None,
            lookup: Lookup::Nothing,
        };
        let subject = Subject::Instances {
            service: "consul",
            tag: None,
            connect: false,
        };
        let servers = self.cached(&of_domain, subject).await?;
        if question.kind == RecordType::NS {
            return Ok(servers);
        }
        let mut group = Group {
            answers: self.soa(&question.domain),
            ..Group::default()
        };
        for server in servers.draw() {
            group.authorities.extend_from_slice(&server.answers);
            group.extras.extend_from_slice(&server.extras);
        }
        Ok(Rc::new(Answer::of(vec![group])))
    }

    /// The records of a name. `depth` is the number of CNAME records that may still be followed.
    async fn look_up(&self, question: &Question, depth: usize) -> Found {
        let subject = match &question.lookup {
            Lookup::Service {
                service,
                tag,
                connect,
            } => Subject::Instances {
                service,
                tag: tag.as_deref(),
                connect: *connect,
            },
            Lookup::Node(node) => Subject::Node(node),
            Lookup::Query(name) => Subject::Query {
                name,
                client: self.client,
                limit: 0,
            },
            Lookup::Address(ip) => return Ok(Rc::new(self.records(question).literal(*ip))),
            Lookup::Nothing => return Err(ReadError::NotFound),
        };
        let answer = match (self.cached(question, subject).await, subject) {
            (Err(ReadError::TooLarge(_)), Subject::Query { name, client, .. }) => {
                let limit = DRAWN_INSTANCES_MAX;
                Box::pin(self.cached(
                    question,
                    Subject::Query {
                        name,
                        client,
                        limit,
                    },
                ))
                .await?
            }
            (answer, _) => answer?,
        };
        match answer.has_alias && depth > 0 && question.kind != RecordType::CNAME {
            true => Ok(Box::pin(self.follow(&answer, question.kind, depth - 1)).await),
            false => Ok(answer),
        }
    }

    /// The answer that follows from a read of `subject`.
    async fn cached(&self, question: &Question, subject: Subject<'_>) -> Found {
        let Settings { options, cache, .. } = self.settings;
        let key = crate::cache::key(&question.name, question.kind);
        let started = Instant::now();
        let entry = cache.get(&key, self.token);
        // The order of a prepared query may depend on the client, and its rows on its own token.
        let use_cache = options.use_cache && !matches!(subject, Subject::Query { .. });
        let age = |read_at| started.saturating_duration_since(read_at);
        let is_young = |read_at| options.cache_max_age.is_none_or(|max| age(read_at) < max);
        let reusable = || {
            let is_reusable = |it: &&Rc<Entry>| is_young(it.read_at.get()) && it.is_permitted();
            entry.as_ref().filter(|_| use_cache).filter(is_reusable)
        };
        if let Some(entry) = reusable().filter(|it| age(it.read_at.get()) < CACHE_REFRESH) {
            return Ok(Rc::clone(&entry.answer));
        }
        let sources = &self.resolver.sources;
        let datacenter = (question.datacenter.as_deref()).filter(|it| *it != sources.datacenter);
        let slot = use_cache.then(|| Slot {
            lists: &sources.lists,
            token: self.token,
            // One result serves all tags. From another datacenter, that could be far more than is needed.
            subject: datacenter.map_or(subject.untagged(), |_| subject),
            datacenter,
        });
        let kept = || slot.as_ref()?.get().filter(|it| is_young(it.read_at));
        let own = || reusable().filter(|_| slot.as_ref().is_some_and(Slot::exists));
        let late = async {
            if own().is_none() && kept().is_none() {
                std::future::pending::<()>().await;
            }
            sleep(CACHE_REFRESH).await;
            Err(ReadError::Failed("the read is late".to_owned()))
        };
        let reading = async {
            let (principal, subject) = match &slot {
                Some(slot) => (sources.catalog.principal(self.token).await, slot.subject),
                None => (None, subject),
            };
            let known = entry.as_ref().and_then(|entry| entry.digest);
            let document = self.read(subject, datacenter, known).await?;
            if slot.as_ref().is_some_and(|slot| slot.has_newer(&document)) {
                let why =
                    "the server has restarted, and has an older result than this agent has seen";
                return Err(ReadError::Failed(why.to_owned()));
            }
            Ok(Fetched {
                document,
                principal,
                read_at: started,
            })
        };
        let fetched = match reading.or(late).await {
            Ok(mut fetched) => {
                if let Some(slot) = &slot {
                    Box::pin(slot.set(&mut fetched)).await;
                }
                fetched
            }
            Err(error) => match (&error, kept(), own()) {
                (ReadError::Failed(_), Some(kept), own)
                    if own.is_none_or(|it| it.read_at.get() < kept.read_at) =>
                {
                    kept
                }
                (ReadError::Failed(_), _, Some(own)) => return Ok(Rc::clone(&own.answer)),
                _ => {
                    if !matches!(error, ReadError::Failed(_)) {
                        slot.iter().for_each(|slot| slot.set_gone(started, 0));
                    }
                    cache.remove(&key);
                    return Err(error);
                }
            },
        };
        let digest = fetched.document.digest();
        if let Some(entry) = entry.filter(|it| digest.is_some() && it.digest == digest) {
            entry.read_at.set(fetched.read_at);
            entry.principal.replace(fetched.principal);
            return Ok(Rc::clone(&entry.answer));
        }
        Box::pin(self.replace(question, subject, fetched, digest, &key)).await
    }

    /// Makes the entry for a new result.
    async fn replace(
        &self,
        question: &Question,
        subject: Subject<'_>,
        fetched: Fetched,
        digest: Option<u128>,
        key: &Key,
    ) -> Found {
        let cache = &self.settings.cache;
        // A result that is still arriving must not hold up other lookups.
        let _building = match digest {
            Some(_) => Some(cache.build(key).await),
            None => None,
        };
        let last = cache.get(key, self.token);
        if let Some(entry) = (last.as_ref()).filter(|it| digest.is_some() && it.digest == digest) {
            return Ok(Rc::clone(&entry.answer));
        }
        let (answer, members) = self
            .build(question, subject, fetched.document, last)
            .await?;
        let answer = Rc::new(answer);
        let entry = Entry {
            answer: Rc::clone(&answer),
            digest,
            members,
            token: self.token.to_owned(),
            principal: RefCell::new(fetched.principal),
            read_at: Cell::new(fetched.read_at),
        };
        cache.put(key, entry);
        Ok(answer)
    }

    /// The answer for a new result. `last` is the previous one, whose rows need not be parsed again.
    async fn build(
        &self,
        question: &Question,
        subject: Subject<'_>,
        document: Document,
        last: Option<Rc<Entry>>,
    ) -> Result<(Answer, Members), ReadError> {
        let (records, none) = (self.records(question), Members::default());
        let known = last.as_ref().map_or(&none, |entry| &entry.members);
        match subject {
            _ if question.kind == RecordType::NS => {
                Ok((records.name_servers(&document.text.whole().await?)?, none))
            }
            Subject::Instances { service, tag, .. } => {
                of_service(records, service, tag, document.text, known).await
            }
            Subject::Query { .. } => {
                let tiers = document.version.map(|it| it.tiers).unwrap_or_default();
                of_execution(records, document.text, &tiers, known).await
            }
            _ => Ok((records.node(&document.node().await?)?, none)),
        }
    }

    /// Reads the catalog, and again at the leader if the result is too stale. `datacenter` is `None` for this one.
    async fn read(
        &self,
        subject: Subject<'_>,
        datacenter: Option<&str>,
        known: Option<u128>,
    ) -> Result<Document, ReadError> {
        let (sources, options) = (&self.resolver.sources, &self.settings.options);
        let mut read = Read {
            subject,
            datacenter,
            token: self.token,
            // As in Consul, `use_cache` implies `allow_stale`.
            stale: options.allow_stale || options.use_cache,
            known,
        };
        // No cached answer may outlast the revocation of its token, even if the servers are lost next.
        // Another datacenter, or a prepared query with its own token, can also deny a valid one.
        let tests_token = read.datacenter.is_none() && !matches!(subject, Subject::Query { .. });
        let forget = |error: &ReadError| {
            if tests_token && matches!(error, ReadError::Denied(_)) {
                self.settings.cache.clear();
                sources.lists.outage.clear(Interface::Dns);
            }
        };
        let document = sources.catalog.read(read).await.inspect_err(forget)?;
        if read.stale && document.last_contact > options.max_stale {
            read.stale = false;
            return sources.catalog.read(read).await.inspect_err(forget);
        }
        if document.last_contact > STALE_COUNTED_AFTER {
            sources.meter.count(Counted::DnsStale);
        }
        Ok(document)
    }

    fn records<'r>(&'r self, question: &'r Question) -> Records<'r> {
        let own = self.resolver.sources.datacenter.as_str();
        Records {
            name: &question.name,
            kind: question.kind,
            domain: &question.domain,
            datacenter: question.datacenter.as_deref().unwrap_or(own),
            options: &self.settings.options,
        }
    }

    /// Builds records about this datacenter.
    fn own_records<'r>(
        &'r self,
        name: &'r Name,
        kind: RecordType,
        domain: &'r Name,
    ) -> Records<'r> {
        Records {
            name,
            kind,
            domain,
            datacenter: &self.resolver.sources.datacenter,
            options: &self.settings.options,
        }
    }

    /// The PTR record of a node with this address, or else of a service.
    async fn pointer(&self, query: &Query, ip: IpAddr) -> Result<Option<Encoded>, ReadError> {
        let domain = self.settings.domains.first().ok_or(ReadError::NotFound)?;
        let records = self.own_records(query.name(), RecordType::PTR, domain);
        let visible = async |subject: Subject<'_>| {
            Ok::<_, ReadError>(self.read(subject, None, None).await?.text.whole().await?)
        };
        if let Some(record) = records.node_pointer(&visible(Subject::NodesAt(ip)).await?, ip)? {
            return Ok(Some(record));
        }
        let services = visible(Subject::ServicesAt(ip)).await?;
        let services: BTreeMap<String, IgnoredAny> = serde_json::from_slice(&services)?;
        // Only the list of a service's instances is filtered by the rights to their nodes.
        for service in services.keys().take(POINTER_SERVICES_MAX) {
            let record = match visible(Subject::InstancesAt(service, ip)).await {
                Err(ReadError::NotFound) => None,
                instances => records.service_pointer(&instances?, ip)?,
            };
            if record.is_some() {
                return Ok(record);
            }
        }
        Ok(None)
    }

    /// Draws the groups of an answer, and adds the addresses of the first host names among them.
    async fn follow(&self, answer: &Answer, kind: RecordType, depth: usize) -> Rc<Answer> {
        let started = Instant::now();
        let drawn = answer.draw().take(DRAWN_INSTANCES_MAX as usize);
        let mut groups: Vec<Rc<Group>> = drawn.cloned().collect();
        let aliased = groups
            .iter_mut()
            .filter_map(|group| Some((group.alias.clone()?, Rc::make_mut(group))));
        for (alias, group) in aliased.take(ALIASES_MAX) {
            group.of_alias = self.addresses(*alias, kind, depth).await;
            (group.of_alias).retain(|it| it.kind.is_ip_addr() || it.kind == RecordType::CNAME);
            if started.elapsed() >= self.settings.options.recursor_timeout {
                break;
            }
        }
        Rc::new(Answer {
            per_client: answer.per_client,
            ..Answer::shared(groups)
        })
    }

    /// The records of a host name, from the catalog or a recursor. None after a failure: the client can ask itself.
    async fn addresses(&self, name: Name, asked: RecordType, depth: usize) -> Vec<Encoded> {
        let (inside, outside) = match asked {
            RecordType::A | RecordType::AAAA => (asked, asked),
            RecordType::SRV | RecordType::ANY => (RecordType::ANY, RecordType::A),
            _ => return Vec::new(),
        };
        let Route::Domain(question) = Route::of(&name, inside, &self.settings.domains) else {
            return self.recursed(name, outside).await.unwrap_or_default();
        };
        let Ok(answer) = Box::pin(self.look_up(&question, depth)).await else {
            return Vec::new();
        };
        let groups = answer.draw();
        let records = groups.flat_map(|group| group.answers.iter().chain(&group.of_alias));
        records.cloned().collect()
    }

    async fn recursed(&self, name: Name, kind: RecordType) -> Option<Vec<Encoded>> {
        let mut message = Message::query();
        message.metadata.recursion_desired = true;
        message.add_query(Query::query(name, kind));
        let message = message.to_vec().ok()?;
        let Resolver { recursors, .. } = self.resolver;
        let ask = async |transport| {
            let request = Request::parse(&message, self.client, transport).ok()?;
            let response = recursors.forward(&request, &self.settings.options);
            Message::from_vec(&response.await.ok()?).ok()
        };
        let mut response = ask(Transport::Udp).await?;
        if response.metadata.truncation {
            response = ask(Transport::Tcp).await.unwrap_or(response);
        }
        let answers = response.answers;
        let encoded = answers
            .into_iter()
            .map(|it| Encoded::new(&it.name, it.ttl, it.data));
        encoded.collect()
    }
}
