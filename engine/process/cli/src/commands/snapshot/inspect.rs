//! `curia snapshot inspect`: summarizes a snapshot archive, which may come from any cluster.

use std::io::BufReader;

use clap::Args;
use curia_archive::{
    container::Meta,
    inspect::{KeyGroups, Stats, survey},
};
use serde::Serialize;

use super::{
    file_of,
    files::{open_state, reading},
};
use crate::{
    error::CliError,
    format::output::{Format, indented, say},
};

/// Shows the number and size of the records in a snapshot file, by type.
///
///   curia snapshot inspect backup.snap
///   curia snapshot inspect -kvdetails -kvdepth=3 -kvfilter=app/ backup.snap
///   curia snapshot inspect raft/snapshots/2-12426-1604593650375/state.bin    # Consul's Raft snapshot
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct Inspect {
    /// Also shows the number and size of keys, grouped by prefix
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "false", hide_default_value = true, hide_possible_values = true, value_name = "BOOL")]
    kvdetails: bool,
    /// With -kvdetails: number of path segments to group by
    #[arg(long, value_name = "N", default_value_t = 2)]
    kvdepth: usize,
    /// With -kvdetails: includes only keys with this prefix
    #[arg(
        long,
        value_name = "PREFIX",
        default_value = "",
        hide_default_value = true
    )]
    kvfilter: String,
    #[command(flatten)]
    format: Format,
    /// The snapshot file to inspect, or - for standard input
    #[arg(value_name = "FILE")]
    args: Vec<String>,
}

/// Consul's names, in its order.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Shown {
    meta: ShownMeta,
    stats: Vec<Row>,
    #[serde(rename = "StatsKV")]
    stats_kv: Option<Vec<Row>>,
    total_size: u64,
    #[serde(rename = "TotalSizeKV")]
    total_size_kv: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownMeta {
    #[serde(rename = "ID")]
    id: String,
    size: u64,
    index: u64,
    term: u64,
    version: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    name: String,
    sum: u64,
    count: u64,
}

pub(super) fn run(flags: &Inspect) -> Result<(), CliError> {
    let json = flags.format.json()?;
    let (meta, state) = open_state(file_of(&flags.args)?)?;
    let groups = flags.kvdetails.then_some(KeyGroups {
        depth: flags.kvdepth,
        filter: &flags.kvfilter,
    });
    let found = survey(BufReader::new(state), groups)
        .map_err(|error| CliError(format!("Error extracting snapshot data: {error}")))?;
    let shown = Shown::new(meta, &found.kinds, groups.map(|_| &found.keys[..]));
    match json {
        false => say(shown.pretty()),
        true => {
            let text = serde_json::to_string(&shown).map_err(reading)?;
            say(indented(&text, "   "))
        }
    }
}

impl Shown {
    fn new(meta: Meta, kinds: &[Stats], keys: Option<&[Stats]>) -> Self {
        let rows = |stats: &[Stats]| -> Vec<Row> {
            let stats = stats.iter();
            stats
                .map(|stats| Row {
                    name: stats.name.clone(),
                    sum: stats.bytes,
                    count: stats.count,
                })
                .collect()
        };
        let total = |stats: &[Stats]| stats.iter().map(|stats| stats.bytes).sum();
        Self {
            meta: ShownMeta {
                id: meta.id,
                size: meta.size,
                index: meta.index,
                term: meta.term,
                version: meta.version,
            },
            stats: rows(kinds),
            stats_kv: keys.map(rows),
            total_size: total(kinds),
            total_size_kv: keys.map_or(0, total),
        }
    }

    fn pretty(&self) -> String {
        let meta = &self.meta;
        let pair = |name: &str, value: String| vec![name.to_owned(), value];
        let mut out = table(&[
            pair("ID", meta.id.clone()),
            pair("Size", meta.size.to_string()),
            pair("Index", meta.index.to_string()),
            pair("Term", meta.term.to_string()),
            pair("Version", meta.version.to_string()),
        ]);
        out += "\n";
        out += &stats("Type", &self.stats, self.total_size);
        if let Some(keys) = &self.stats_kv {
            out += "\n";
            out += &stats("Key Name", keys, self.total_size_kv);
        }
        out.trim_end().to_owned()
    }
}

fn stats(heading: &str, rows: &[Row], total: u64) -> String {
    let cells = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
    let line = ["----"; 3];
    let mut all = vec![cells([heading, "Count", "Size"]), cells(line)];
    for row in rows {
        all.push(cells([&row.name, &row.count.to_string(), &size(row.sum)]));
    }
    all.push(cells(line));
    all.push(cells(["Total", "", &size(total)]));
    table(&all)
}

/// Rows of cells, in columns six spaces apart.
fn table(rows: &[Vec<String>]) -> String {
    let columns = rows.first().map_or(0, Vec::len);
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.max().unwrap_or(0) + 6
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut out = String::new();
    for row in rows {
        let cells = row.iter().zip(&widths);
        let line: String = cells
            .map(|(cell, width)| format!("{cell:width$}"))
            .collect();
        out += &format!(" {}\n", line.trim_end());
    }
    out
}

/// A length as Consul shows it: `12.3KB`.
fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KB", "MB", "GB", "TB"];
    let power = (bytes.max(1).ilog2() / 10).min(4);
    let number = bytes as f64 / (1u64 << (10 * power)) as f64;
    let number = format!("{number:.1}");
    match bytes {
        0 => "0".to_owned(),
        _ => format!("{}{}", number.trim_end_matches(".0"), UNITS[power as usize]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archives_are_shown_as_consul_shows_them() {
        let meta = Meta {
            version: 1,
            id: "2-12426-1604593650375".into(),
            index: 12426,
            term: 2,
            size: 17228,
            ..Meta::default()
        };
        let of = |name: &str, count, bytes| Stats {
            name: name.into(),
            count,
            bytes,
        };
        let kinds = [of("KVS", 27, 12_630), of("CoordinateBatchUpdate", 1, 166)];
        let keys = [of("vault/core", 16, 6_080), of("vault/logical", 4, 2_048)];
        let shown = Shown::new(meta, &kinds, Some(&keys));
        let expected = "\
\x20ID           2-12426-1604593650375
 Size         17228
 Index        12426
 Term         2
 Version      1

 Type                       Count      Size
 ----                       ----       ----
 KVS                        27         12.3KB
 CoordinateBatchUpdate      1          166B
 ----                       ----       ----
 Total                                 12.5KB

 Key Name           Count      Size
 ----               ----       ----
 vault/core         16         5.9KB
 vault/logical      4          2KB
 ----               ----       ----
 Total                         7.9KB";
        assert_eq!(shown.pretty(), expected);
        for (bytes, text) in [(0, "0"), (1023, "1023B"), (1024, "1KB"), (5 << 30, "5GB")] {
            assert_eq!(size(bytes), text);
        }
    }
}
