//! Reads the versions of the regression baseline from git, and plots each figure relative to its first value.

use std::{collections::BTreeMap, path::Path, process::Command};

use serde::Deserialize;

use super::{
    axis::Axis,
    chart::{Chart, Panel, Series},
};
use crate::{Context, Error, Result};

/// The baseline's name in the folder of reports.
pub const BASELINE: &str = "baseline.json";

/// The baseline as of one commit.
#[derive(Debug, Deserialize)]
pub struct Version {
    #[serde(skip)]
    commit: String,
    compiler: String,
    target: String,
    /// Values by benchmark and figure.
    benchmarks: BTreeMap<String, BTreeMap<String, f64>>,
}

/// The committed versions of the baseline in `dir`, oldest first; none if there is no baseline.
pub fn read(dir: &Path) -> Result<Vec<Version>> {
    if !dir.join(BASELINE).is_file() {
        return Ok(Vec::new());
    }
    let log = git(
        dir,
        &[
            "log",
            "--reverse",
            "--diff-filter=AM",
            "--format=%h",
            "--",
            BASELINE,
        ],
    )?;
    let version = |commit: &str| {
        let text = git(dir, &["show", &format!("{commit}:./{BASELINE}")])?;
        let version: Version = serde_json::from_str(&text).map_err(|e| {
            Error::Environment(format!(
                "{BASELINE} of commit {commit} is not a baseline: {e}"
            ))
        })?;
        Ok(Version {
            commit: commit.into(),
            ..version
        })
    };
    log.lines().map(version).collect()
}

fn git(dir: &Path, arguments: &[&str]) -> Result<String> {
    let output = Command::new("git")
        .current_dir(dir)
        // Inside a git hook these would select another repository than that of `dir`.
        .env_remove("GIT_DIR")
        .env_remove("GIT_INDEX_FILE")
        .args(arguments)
        .output();
    let output = output.context(|| format!("run git for the history of {BASELINE}"))?;
    if !output.status.success() {
        return Err(Error::Environment(format!(
            "git cannot read the history of {}: {}; pass a --report-dir inside a clone",
            dir.join(BASELINE).display(),
            String::from_utf8_lossy(&output.stderr).trim()
        )));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// One panel per figure and one line per benchmark of the newest version; `None` without a version.
pub fn chart(versions: &[Version]) -> Option<Chart> {
    let newest = versions.last()?;
    let mut figures: BTreeMap<&str, Vec<Series>> = BTreeMap::new();
    for (benchmark, values) in &newest.benchmarks {
        for figure in values.keys() {
            if let Some(series) = series(versions, benchmark, figure) {
                figures.entry(figure).or_default().push(series);
            }
        }
    }
    let commits: Vec<String> = versions.iter().map(|v| v.commit.clone()).collect();
    let panel = |(figure, series): (&str, Vec<Series>)| {
        let values = series.iter().flat_map(|s| &s.points).map(|(_, y)| *y);
        Panel {
            title: figure.replace('_', " "),
            x: Axis::named("commits that changed the baseline", &commits),
            y: Axis::linear("÷ first value", values),
            series,
        }
    };
    let mut footer = vec![
        "Lower is better. The figures are counts, not times. A line starts at its first value above 0.".into(),
        format!("Commit {}. {}, {}.", newest.commit, newest.compiler, newest.target),
    ];
    let differs = |v: &&Version| (&v.compiler, &v.target) != (&newest.compiler, &newest.target);
    if let Some(other) = versions.iter().rfind(differs) {
        footer.push(format!(
            "Commit {} was measured with another compiler or target.",
            other.commit
        ));
    }
    (!figures.is_empty()).then(|| Chart {
        title: "Tracked figures over the history of the baseline".into(),
        panels: figures.into_iter().map(panel).collect(),
        footer,
    })
}

/// `None` if the figure was always 0.
fn series(versions: &[Version], benchmark: &str, figure: &str) -> Option<Series> {
    let value = |(at, version): (usize, &Version)| {
        Some((at as f64, *version.benchmarks.get(benchmark)?.get(figure)?))
    };
    let values = versions.iter().enumerate().filter_map(value);
    let values: Vec<_> = values.skip_while(|(_, value)| *value == 0.0).collect();
    let (_, first) = values.first()?;
    Some(Series {
        name: benchmark.into(),
        points: values
            .iter()
            .map(|(at, value)| (*at, value / first))
            .collect(),
        labels: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_committed_version_is_read_oldest_first() {
        let dir = tempfile::tempdir().unwrap();
        assert!(read(dir.path()).unwrap().is_empty());
        let run = |line: &str| git(dir.path(), &Vec::from_iter(line.split(' '))).unwrap();
        run("init");
        for compiler in ["old", "new"] {
            let baseline = json!({"compiler": compiler, "target": "t", "benchmarks": {}});
            std::fs::write(dir.path().join(BASELINE), baseline.to_string()).unwrap();
            run("add .");
            run("-c user.name=t -c user.email=t@example.com -c commit.gpgsign=false commit -m t");
        }
        let versions = read(dir.path()).unwrap();
        assert_eq!(
            Vec::from_iter(versions.iter().map(|v| &v.compiler)),
            ["old", "new"]
        );
        assert!(run("rev-parse HEAD").starts_with(&versions[1].commit));
    }

    #[test]
    fn figures_are_relative_to_their_first_value_above_zero() {
        let versions = [
            json!({"write": {"instructions": 200, "flushes": 0}, "removed": {"instructions": 1}}),
            json!({"write": {"instructions": 100, "flushes": 0}, "read": {"instructions": 0}}),
            json!({"write": {"instructions": 150, "flushes": 0}, "read": {"instructions": 8.5}}),
        ]
        .map(|benchmarks| {
            let baseline = json!({"compiler": "rustc 1", "target": "t", "benchmarks": benchmarks});
            serde_json::from_value(baseline).unwrap()
        });
        let drawn = chart(&versions).unwrap();
        assert_eq!(drawn.panels.len(), 1);
        let [read, write] = &drawn.panels[0].series[..] else {
            panic!("{drawn:?}");
        };
        assert_eq!(read.points, [(2.0, 1.0)]);
        assert_eq!(write.points, [(0.0, 1.0), (1.0, 0.5), (2.0, 0.75)]);
        assert!(chart(&versions[..1]).unwrap().svg().contains("rustc 1"));
        assert!(chart(&[]).is_none());
    }
}
