//! Parses a DNS request.

use std::net::IpAddr;

use hickory_proto::{
    op::{Edns, Header, HeaderCounts, Message, MessageType, Metadata, OpCode, Query, ResponseCode},
    rr::rdata::opt::{ClientSubnet, EdnsCode, EdnsOption},
    serialize::binary::{BinDecodable, BinDecoder, BinEncodable},
};

use crate::answer::wire_bytes;

/// Length of a message's header, bytes.
pub(crate) const HEADER_BYTES: usize = 12;
/// Longest UDP message without EDNS, bytes.
pub(crate) const UDP_WITHOUT_EDNS_BYTES_MAX: usize = 512;
/// Longest UDP message, bytes: what an IP packet with the longest header holds.
const UDP_BYTES_MAX: usize = 65_467;
/// Length of a question's type and class, bytes.
const TYPE_AND_CLASS_BYTES: usize = 4;

/// How a request arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

/// A request with one question.
pub(crate) struct Request {
    /// The message as it arrived.
    pub(crate) message: Box<[u8]>,
    pub(crate) metadata: Metadata,
    pub(crate) query: Query,
    pub(crate) edns: Option<Edns>,
    pub(crate) transport: Transport,
    source: IpAddr,
    question_end: usize,
}

impl Request {
    /// The error is the response to an unusable message. It is `None` for a response or a fragment of a header,
    /// so that two servers cannot answer each other for ever.
    pub(crate) fn parse(
        message: &[u8],
        source: IpAddr,
        transport: Transport,
    ) -> Result<Self, Option<Vec<u8>>> {
        let mut decoder = BinDecoder::new(message);
        let Header { metadata, counts } = Header::read(&mut decoder).map_err(|_| None)?;
        if metadata.message_type != MessageType::Query {
            return Err(None);
        }
        if metadata.op_code != OpCode::Query {
            return Err(rejection(&metadata, ResponseCode::NotImp));
        }
        let Some((query, question_end, edns)) = sections(&mut decoder, counts) else {
            return Err(rejection(&metadata, ResponseCode::FormErr));
        };
        Ok(Self {
            message: message.into(),
            metadata,
            query,
            edns,
            transport,
            source,
            question_end,
        })
    }

    /// The header and the question.
    pub(crate) fn head(&self) -> &[u8] {
        &self.message[..self.question_end]
    }

    /// The question's name in wire format.
    pub(crate) fn name(&self) -> &[u8] {
        &self.message[HEADER_BYTES..self.question_end - TYPE_AND_CLASS_BYTES]
    }

    /// Whether a message has this request's question, in any case.
    pub(crate) fn has_question_of(&self, message: &[u8]) -> bool {
        let Some(question) = message.get(HEADER_BYTES..self.question_end) else {
            return false;
        };
        let (name, type_and_class) = question.split_at(self.name().len());
        self.head().ends_with(type_and_class) && self.name().eq_ignore_ascii_case(name)
    }

    pub(crate) fn edns_version(&self) -> u8 {
        self.edns.as_ref().map_or(0, Edns::version)
    }

    /// The client subnet option (RFC 7871).
    pub(crate) fn subnet(&self) -> Option<&ClientSubnet> {
        match self.edns.as_ref()?.option(EdnsCode::Subnet)? {
            EdnsOption::Subnet(subnet) => Some(subnet),
            _ => None,
        }
    }

    /// The address that the answer is for.
    pub(crate) fn client(&self) -> IpAddr {
        self.subnet().map_or(self.source, ClientSubnet::addr)
    }

    /// The longest response that the client accepts, bytes.
    pub(crate) fn response_bytes_max(&self) -> usize {
        let offered = self.edns.as_ref().map_or(0, Edns::max_payload);
        match self.transport {
            Transport::Udp => usize::from(offered).clamp(UDP_WITHOUT_EDNS_BYTES_MAX, UDP_BYTES_MAX),
            Transport::Tcp => usize::from(u16::MAX),
        }
    }
}

/// The question, the offset of its end, and the OPT record.
fn sections(
    decoder: &mut BinDecoder<'_>,
    counts: HeaderCounts,
) -> Option<(Query, usize, Option<Edns>)> {
    let query = Query::read(decoder).ok()?;
    let end = decoder.index();
    // The question is copied into the response, where a pointer into the header would mean another name.
    let is_uncompressed = end == HEADER_BYTES + wire_bytes(query.name()) + TYPE_AND_CLASS_BYTES;
    if counts.queries != 1 || !is_uncompressed {
        return None;
    }
    let others = usize::from(counts.answers) + usize::from(counts.authorities);
    Message::read_records(decoder, others, false, OpCode::Query).ok()?;
    let additionals = usize::from(counts.additionals);
    let (_, edns, _) = Message::read_records(decoder, additionals, true, OpCode::Query).ok()?;
    Some((query, end, edns))
}

fn rejection(request: &Metadata, code: ResponseCode) -> Option<Vec<u8>> {
    let mut metadata = Metadata::response_from_request(request);
    metadata.response_code = code;
    let counts = HeaderCounts::default();
    Header { metadata, counts }.to_bytes().ok()
}
