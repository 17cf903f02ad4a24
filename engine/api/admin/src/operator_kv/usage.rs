//! `/v1/operator/kv/usage`: the keys and memory of the largest folders below a prefix.

use curia_http::support::{Call, Outcome, check_key, must_read};
use curia_query::keys::{
    KeysQuery,
    usage::{FOLDERS_MAX, FoldersQuery, Size, Usage},
};
use serde::Serialize;
use wire::ShardId;

use super::{Prefix, Reader, parse_limit};

#[derive(Serialize)]
struct Counted {
    #[serde(flatten)]
    prefix: Prefix,
    #[serde(flatten)]
    size: Size,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Others {
    folders: u64,
    #[serde(flatten)]
    size: Size,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    #[serde(flatten)]
    total: Counted,
    folders: Vec<Counted>,
    other_folders: Others,
    direct: Size,
}

pub(crate) async fn answer(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let prefix = call.params.bytes("prefix");
    check_key(&prefix, true)?;
    let limit = parse_limit(&call.params, 0..=FOLDERS_MAX)?.unwrap_or(FOLDERS_MAX);
    let principal = call.principal().await?;
    must_read(call.context, &principal, &prefix, true)?;
    // By the rules alone, or the header would show whether hidden keys exist.
    let hides = !principal.may_read_prefix(&prefix);
    call.acl_filtered
        .set(Some(hides && principal.reports_filtering()));

    let mut reader = Reader::new(call)?;
    let mut usage = loop {
        let placement = reader.placement();
        // A folder that a depth divides may be small in each shard, and the largest in all.
        let is_exact = limit == 0 || placement.depths().is_empty();
        let named = if is_exact { limit } else { FOLDERS_MAX };
        let queries = FoldersQuery::covering(&prefix, principal.readable_ranges(&prefix), named);
        let queries = Vec::from_iter(queries.into_iter().map(KeysQuery::Usage));
        let mut usage = Usage::default();
        for shard in (0..placement.shards()).map(ShardId) {
            if placement.spans_shards(&prefix) || shard == placement.shard_of(&prefix) {
                for query in &queries {
                    let mut part: Usage = reader.ask(shard, query).await?;
                    part.mark_divided(&placement);
                    usage.add_part(part, limit);
                }
            }
        }
        if reader.placement() == placement {
            break usage;
        }
    };
    usage.finish(limit);

    let counted = |prefix: &[u8], size| Counted {
        prefix: Prefix::of(prefix),
        size,
    };
    let total = counted(&prefix, usage.total);
    if limit == 0 {
        return Ok(reader.reply(&total));
    }
    Ok(reader.reply(&Document {
        total,
        folders: Vec::from_iter(usage.largest.iter().map(|it| counted(&it.name, it.size))),
        other_folders: Others {
            folders: usage.other_folders,
            size: usage.other,
        },
        direct: usage.direct,
    }))
}
