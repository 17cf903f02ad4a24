//! Renders a long value once for all watches of an executor that send it.
//!
//! A value is found by its address, which is that of the state's row. The text keeps the value, so no other value can
//! get that address meanwhile.

use std::sync::Arc;

use bytes::Bytes;
use curia_budget::{Budget, Charge, Kind};
use curia_runtime::unsent::Registry;

use super::json;

/// No further value is rendered once responses take their share divided by this.
const RENDERED_DIVISOR: usize = 2;

thread_local! {
    static RENDERED: Registry<(*const u8, usize), Rendered> = Registry::default();
}

struct Rendered {
    text: Vec<u8>,
    _value: Bytes,
    _charge: Charge,
}

struct SharedText(Arc<Rendered>);

impl AsRef<[u8]> for SharedText {
    fn as_ref(&self) -> &[u8] {
        &self.0.text
    }
}

/// The Base64 of `value`; `None` if nobody has it, and the memory budget has too little room.
pub(super) fn of(value: &Bytes) -> Option<Bytes> {
    let address = (value.as_ptr(), value.len());
    let rendered = RENDERED.with(|rendered| {
        let render = || Some(rendered.insert(address, render(value)?));
        rendered.get(&address).or_else(render)
    });
    Some(Bytes::from_owner(SharedText(rendered?)))
}

fn render(value: &Bytes) -> Option<Rendered> {
    let budget = Budget::process();
    if budget.is_used_beyond(Kind::Responses, RENDERED_DIVISOR) {
        return None;
    }
    // The value counts too, because it outlives its replacement in the state.
    let charge = budget.charge(Kind::Responses, value.len().div_ceil(3) * 4 + value.len());
    let mut text = Vec::new();
    json::base64(&mut text, value);
    Some(Rendered {
        text,
        _value: value.clone(),
        _charge: charge,
    })
}
