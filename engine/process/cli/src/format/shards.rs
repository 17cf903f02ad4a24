//! Formats lists of shards for tables.

/// Ascending shard numbers as one word, such as `0-3,5`; `-` for none.
pub(crate) fn shard_ranges(shards: &[u16]) -> String {
    if shards.is_empty() {
        return "-".to_owned();
    }
    let runs = shards.chunk_by(|shard, next| shard.checked_add(1) == Some(*next));
    let ranges = runs.map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    Vec::from_iter(ranges).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_shards_form_a_range() {
        assert_eq!(shard_ranges(&[]), "-");
        assert_eq!(shard_ranges(&[0, 1, 2, 4, 6, 7]), "0-2,4,6-7");
    }
}
