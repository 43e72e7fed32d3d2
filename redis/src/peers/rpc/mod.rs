//! The one call between stores, for everything that does not go through the Raft log.
//!
//! `proto/peer.proto` declares the messages, which travel as protobuf after a first byte of 3.
//!
//! A [`Call`] is never repeated here. Only its caller knows what a lost one means.

mod commands;
mod items;
mod resp;
mod target;
#[cfg(test)]
mod tests;

#[allow(unreachable_pub, clippy::all, clippy::pedantic, reason = "generated")]
mod schema {
    include!(concat!(env!("OUT_DIR"), "/neokv.peer.rs"));
}

use bytes::{Buf, Bytes};
use neokv_encoding::slot::SlotRange;
use neokv_raftstore::transport::{Message, Transport, TransportError};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

pub(crate) use self::commands::{Forwarded, Outcomes, Requester};
pub(crate) use self::resp::{RespReader, command_bytes};
pub(crate) use self::schema::item::Action;
pub(crate) use self::schema::peer_request::Body;
pub(crate) use self::schema::peer_response::Body as Response;
pub(crate) use self::schema::query::Question;
pub(crate) use self::schema::*;
pub use self::target::{FormatError, Head, MOST_BYTES, Refusal};

/// The first byte of a message in protobuf.
const TAG: u8 = 3;

/// The maximum number of elements in the lists of one message. An element of two bytes may take 100
/// in memory.
pub(crate) const MAX_ELEMENTS: usize = 1 << 20;

/// Room for the fields beside those lists.
const OTHER_FIELDS: usize = 32;

/// An encoded request, which can be sent to several stores.
#[derive(Clone)]
pub(crate) struct Call {
    region: u64,
    pub(crate) bytes: Bytes,
}

impl Call {
    pub(crate) fn new(target: Option<Target>, body: Body) -> Call {
        let region = target.map_or(0, |target| target.region);
        Call { region, bytes: encode(&PeerRequest { target, body: Some(body) }) }
    }

    /// Sends the request, which is on its way when this returns.
    pub(crate) fn send(
        &self,
        transport: &dyn Transport,
        store: u64,
    ) -> impl Future<Output = Result<Response, TransportError>> + Send + use<> {
        let response = transport.call(store, Message::command(self.region, self.bytes.clone()));
        async move { Ok(Response::from_bytes(response.await?)?) }
    }
}

/// Decodes a request.
pub(crate) fn receive(bytes: Bytes) -> Result<(Target, Body), FormatError> {
    let PeerRequest { target, body } = decode(bytes)?;
    let body = body.ok_or(FormatError::Malformed("body"))?;
    Ok((target.unwrap_or_default(), body))
}

impl Response {
    pub(crate) fn into_bytes(self) -> Bytes {
        encode(&PeerResponse { body: Some(self) })
    }

    pub(crate) fn from_bytes(bytes: Bytes) -> Result<Response, FormatError> {
        decode::<PeerResponse>(bytes)?.body.ok_or(FormatError::Malformed("body"))
    }

    pub(crate) fn ack(has_effect: bool) -> Response {
        Response::Ack(Ack { has_effect, needs_resync: false })
    }

    pub(crate) fn error(error: &impl ToString) -> Response {
        Response::Error(ErrorReply { text: error.to_string().replace(['\r', '\n'], " ") })
    }

    pub(crate) fn has_effect(&self) -> bool {
        matches!(self, Response::Ack(Ack { has_effect: true, .. }))
    }

    pub(crate) fn data(&self) -> Option<&Bytes> {
        if let Response::Data(Data { bytes }) = self { Some(bytes) } else { None }
    }
}

impl Slots {
    /// `None` if they are no valid range.
    pub(crate) fn range(self) -> Option<SlotRange> {
        SlotRange::new(self.start.try_into().ok()?, self.end.try_into().ok()?)
    }
}

impl From<Question> for Body {
    fn from(question: Question) -> Body {
        Body::Query(Query { question: Some(question) })
    }
}

impl From<FormatError> for TransportError {
    fn from(error: FormatError) -> TransportError {
        TransportError::Garbled(error.to_string())
    }
}

fn encode(message: &impl prost::Message) -> Bytes {
    let mut bytes = Vec::with_capacity(1 + message.encoded_len());
    bytes.push(TAG);
    message.encode_raw(&mut bytes);
    bytes.into()
}

fn decode<M: prost::Message + Default>(mut bytes: Bytes) -> Result<M, FormatError> {
    match bytes.try_get_u8() {
        Ok(TAG) => decode_bounded(bytes, 1),
        Ok(other) => Err(FormatError::Version(other)),
        Err(_) => Err(FormatError::Malformed("version")),
    }
}

/// Decodes a message whose lists are nested `depth` deep, unless they are too long.
fn decode_bounded<M>(bytes: Bytes, depth: u8) -> Result<M, FormatError>
where
    M: prost::Message + Default,
{
    let limit = MAX_ELEMENTS + OTHER_FIELDS;
    // A field takes at least two bytes.
    if bytes.len() > 2 * limit && count_fields(&bytes, depth).is_none_or(|count| count > limit) {
        return Err(FormatError::Malformed("repeated"));
    }
    M::decode(bytes).map_err(|_| FormatError::Malformed("protobuf"))
}

fn count_fields(mut message: &[u8], depth: u8) -> Option<usize> {
    let mut count = 0;
    while !message.is_empty() {
        let (tag, wire_type) = decode_key(&mut message).ok()?;
        if depth > 0 && wire_type == WireType::LengthDelimited {
            let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
            count += count_fields(message.split_off(..length)?, depth - 1)?;
        } else {
            skip_field(wire_type, tag, &mut message, DecodeContext::default()).ok()?;
            count += 1;
        }
    }
    Some(count)
}
