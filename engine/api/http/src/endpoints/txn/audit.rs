//! Names the objects of a transaction for the audit log, as the parser that runs it reads them.

use curia_gateway::{Gateway, audit::Object};
use wire::{TxnVerb, limits::TXN_OPS_MAX};

use super::{Item, check_complexity, parse, txn_catalog};
use crate::{
    error::HttpError,
    handler::request::Request,
    request::{
        body::{BodyLimit, Upload},
        json_text,
    },
};

/// An operation that is not valid is left out. It fails the whole transaction.
pub(super) fn name<G: Gateway>(request: &Request<'_, G>, items: &[Item<'_>]) {
    let object = |item: &Item<'_>| {
        let parsed = match (item.node, item.service, item.check) {
            (Some(node), ..) => txn_catalog::node(node, ""),
            (_, Some(service), _) => txn_catalog::service(service),
            (_, _, Some(check)) => txn_catalog::check(check),
            _ => {
                let kv = item.kv.as_ref()?;
                let verb = TxnVerb::from_name(&kv.verb)?;
                return Some(Object::of_key(verb, kv.key.as_bytes()));
            }
        };
        Some(Object::of_operation(&parsed.ok()?.ok()?))
    };
    if let Some(audited) = request.audited() {
        audited.name(items.iter().filter_map(object).collect());
    }
}

/// The same for a transaction that is about to be forwarded. The body is read and put back.
pub(crate) async fn name_forwarded<G: Gateway>(
    request: &Request<'_, G>,
    body: &mut Upload,
) -> Result<(), HttpError> {
    if request.audited().is_none() {
        return Ok(());
    }
    let limit = BodyLimit::of_txn(&request.context.limits());
    let bytes = request.read_body(body, limit).await?;
    body.unread(bytes.clone());
    // The server reports a malformed body, and has its own limits.
    if let Ok(text) = json_text::valid_utf8(bytes, usize::MAX)
        && check_complexity(&text, TXN_OPS_MAX).is_ok()
        && let Ok(items) = parse(&text, TXN_OPS_MAX)
    {
        name(request, &items);
    }
    Ok(())
}
