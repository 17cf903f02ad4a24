//! Encodes an answer as the response to one request.
//!
//! Groups are copied from the answer until the response is full. Only owner names are compressed: to the question,
//! or to the target of the group's SRV or CNAME record.
//!
//! Invariant: a response is never longer than its client accepts, and holds only whole groups, apart from the
//! records of their host names.

use ahash::AHashSet;
use curia_config::dns::DnsOptions;
use hickory_proto::{
    op::{Edns, Header, HeaderCounts, Metadata, ResponseCode},
    rr::{
        RecordType,
        rdata::opt::{ClientSubnet, EdnsOption},
    },
    serialize::binary::BinEncodable,
};

use crate::{
    answer::{Answer, Encoded, Group},
    request::{HEADER_BYTES, Request, UDP_WITHOUT_EDNS_BYTES_MAX},
};

/// The UDP payload size that responses advertise, bytes. Such a datagram is not fragmented on usual networks.
const ADVERTISED_BYTES: u16 = 1232;
/// The highest offset that a compression pointer can hold.
const POINTER_OFFSET_MAX: usize = 0x3fff;

const ANSWER: usize = 0;
const AUTHORITY: usize = 1;
const ADDITIONAL: usize = 2;

/// The response to `request`.
pub(crate) fn encode(request: &Request, answer: &Answer, options: &DnsOptions) -> Vec<u8> {
    let opt = opt_record(request, answer);
    let groups_max = match request.response_bytes_max() {
        UDP_WITHOUT_EDNS_BYTES_MAX => options.udp_answers_max,
        _ => usize::MAX,
    };
    let mut writer = Writer::new(request, opt.len(), !options.disable_compression);
    let (sent, has_aliases) = writer.fill(answer.draw().map(|group| &**group).take(groups_max));
    let is_complete = has_aliases && sent == answer.groups.len().min(answer.groups_max);

    let mut metadata = Metadata::response_from_request(&request.metadata);
    metadata.response_code = answer.code;
    metadata.authoritative = matches!(answer.code, ResponseCode::NoError | ResponseCode::NXDomain);
    metadata.recursion_available = !options.recursors.is_empty();
    // Without the flag, an empty response would deny that there are records.
    metadata.truncation = !is_complete && (options.enable_truncate || sent == 0);
    let counts = HeaderCounts {
        queries: 1,
        answers: writer.counts[ANSWER],
        authorities: writer.counts[AUTHORITY],
        additionals: writer.counts[ADDITIONAL] + u16::from(!opt.is_empty()),
    };
    let header = Header { metadata, counts }.to_bytes();
    let [mut message, authorities, additionals] = writer.sections;
    message[..HEADER_BYTES].copy_from_slice(&header.expect("a header has a fixed size"));
    for section in [authorities, additionals, opt] {
        message.extend_from_slice(&section);
    }
    message
}

/// The OPT record; empty if the request has none.
fn opt_record(request: &Request, answer: &Answer) -> Vec<u8> {
    let Some(asked) = &request.edns else {
        return Vec::new();
    };
    let mut edns = Edns::new();
    edns.set_max_payload(ADVERTISED_BYTES)
        .set_dnssec_ok(asked.flags().dnssec_ok)
        .set_rcode_high(answer.code.high());
    if let Some(subnet) = request.subnet() {
        let prefix = subnet.source_prefix();
        let scope = if answer.per_client { prefix } else { 0 };
        let subnet = ClientSubnet::new(subnet.addr(), prefix, scope);
        edns.options_mut().insert(EdnsOption::Subnet(subnet));
    }
    edns.to_bytes().unwrap_or_default()
}

/// A group's first answer, and the offset of its end in the message. An SRV or CNAME record ends with its target.
type Anchor<'a> = Option<(&'a Encoded, usize)>;

struct Writer<'a> {
    /// The first one starts with the header and the question.
    sections: [Vec<u8>; 3],
    counts: [u16; 3],
    bytes_max: usize,
    question: &'a [u8],
    compresses: bool,
    /// The additional records so far: instances on one node share them.
    additionals: AHashSet<&'a [u8]>,
}

impl<'a> Writer<'a> {
    fn new(request: &'a Request, reserved_bytes: usize, compresses: bool) -> Self {
        let mut first = Vec::with_capacity(UDP_WITHOUT_EDNS_BYTES_MAX);
        first.extend_from_slice(request.head());
        Self {
            sections: [first, Vec::new(), Vec::new()],
            counts: [0; 3],
            bytes_max: request.response_bytes_max() - reserved_bytes,
            question: request.name(),
            compresses,
            additionals: AHashSet::new(),
        }
    }

    /// Writes groups while they fit, then the records of their host names, then their extras. Returns the
    /// number of groups, and whether all records of their host names fit.
    fn fill(&mut self, groups: impl Iterator<Item = &'a Group>) -> (usize, bool) {
        let (mut sent, mut aliases, mut extras) = (0, Vec::new(), Vec::new());
        for group in groups {
            let mut anchor = None;
            let fits = self.all_or_nothing(|writer| {
                for record in &group.answers {
                    writer.put(ANSWER, record, None);
                    anchor = anchor.or(Some((record, writer.sections[ANSWER].len())));
                }
                (group.authorities.iter()).for_each(|record| writer.put(AUTHORITY, record, None));
                (group.addresses.iter()).for_each(|record| writer.put(ADDITIONAL, record, anchor));
            });
            if !fits {
                break;
            }
            sent += 1;
            if !group.of_alias.is_empty() {
                aliases.push((&group.of_alias, anchor));
            }
            if !group.extras.is_empty() {
                extras.push((&group.extras, anchor));
            }
        }
        let has_aliases =
            (aliases.into_iter()).all(|(records, anchor)| self.put_alias(records, anchor));
        for (records, anchor) in extras {
            let put_all = |writer: &mut Self| {
                (records.iter()).for_each(|record| writer.put(ADDITIONAL, record, anchor));
            };
            if !self.all_or_nothing(put_all) {
                break;
            }
        }
        (sent, has_aliases)
    }

    /// Writes the records of the host name in `anchor` while they fit. Returns whether all do.
    fn put_alias(&mut self, records: &'a [Encoded], mut anchor: Anchor<'a>) -> bool {
        let is_of_srv = anchor.is_some_and(|(record, _)| record.kind == RecordType::SRV);
        let section = if is_of_srv { ADDITIONAL } else { ANSWER };
        records.iter().all(|record| {
            let fits = self.all_or_nothing(|writer| writer.put(section, record, anchor));
            if section == ANSWER && record.kind == RecordType::CNAME {
                anchor = Some((record, self.sections[ANSWER].len()));
            }
            fits
        })
    }

    /// Undoes `write` if the message becomes too long. Returns whether it fits.
    fn all_or_nothing(&mut self, write: impl FnOnce(&mut Self)) -> bool {
        let (lengths, counts) = (self.sections.each_ref().map(Vec::len), self.counts);
        write(self);
        let fits = self.sections.iter().map(Vec::len).sum::<usize>() <= self.bytes_max;
        if !fits {
            self.counts = counts;
            for (section, length) in self.sections.iter_mut().zip(lengths) {
                section.truncate(length);
            }
        }
        fits
    }

    fn put(&mut self, section: usize, record: &'a Encoded, anchor: Anchor<'_>) {
        if section == ADDITIONAL && !self.additionals.insert(&record.wire) {
            return;
        }
        let (mut owner, rest) = record.wire.split_at(record.owner_bytes);
        let offset = if owner.eq_ignore_ascii_case(self.question) {
            // Some resolvers randomise the case of the name, and expect it back.
            owner = self.question;
            Some(HEADER_BYTES)
        } else {
            let anchor =
                anchor.filter(|(answer, _)| answer.wire[answer.owner_bytes..].ends_with(owner));
            anchor.map(|(_, end)| end.saturating_sub(owner.len()))
        };
        let out = &mut self.sections[section];
        match offset.filter(|offset| self.compresses && *offset <= POINTER_OFFSET_MAX) {
            Some(offset) => out.extend_from_slice(&(0xc000 | offset as u16).to_be_bytes()),
            None => out.extend_from_slice(owner),
        }
        out.extend_from_slice(rest);
        self.counts[section] = self.counts[section].saturating_add(1);
    }
}
