//! Scanning of JSON text without parsing it.

/// The length of the string at the start of `json`, with its quotes. An unterminated string takes all of `json`.
pub fn string_len(json: &[u8]) -> usize {
    let mut at = 1;
    while at < json.len() {
        match json[at] {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    json.len()
}
