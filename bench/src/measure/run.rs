//! One run of a benchmark: it starts the subjects, gives them each scenario's load in turns, and writes the report.
//!
//! A command supplies only what differs: its subjects, its table of scenarios, and the cells of a row.

use crate::{
    Result,
    harness::{
        cluster::{Cluster, Product, curia::Flags},
        command::{Common, Progress, Site},
        report::{
            Report,
            table::{Cells, Table},
        },
    },
    measure::{
        load::Shape,
        runner::Runner,
        subject::{Protocol, Subject},
    },
};

/// A benchmark that is running.
pub struct Run<'a> {
    common: &'a Common,
    /// Where its clusters are.
    pub site: Site,
    /// What it shows meanwhile.
    pub progress: Progress,
    /// For raw figures, histograms and settings.
    pub report: Report,
    /// These and the notes are printed at the end.
    tables: Vec<Table>,
    notes: Vec<String>,
}

impl<'a> Run<'a> {
    /// Creates the data directory. `kind` names the folder of the report.
    pub fn new(common: &'a Common, kind: &'static str) -> Result<Self> {
        let site = common.site()?;
        Ok(Self {
            common,
            report: common.report(kind, &site),
            site,
            progress: Progress::new(),
            tables: Vec::new(),
            notes: Vec::new(),
        })
    }

    /// Starts the `nth` of the clusters that run at once. Its servers are not ready yet.
    pub fn cluster(
        &mut self,
        nth: usize,
        product: &Product,
        flags: &Flags,
        servers: usize,
    ) -> Result<Cluster> {
        self.progress.say(format!("start {}", product.name()));
        let place = self.site.place().beside(nth);
        place.start(product.clone(), flags, servers)
    }

    /// The same with a load generator that aims at its leader. It has no keys yet.
    pub fn subject(
        &mut self,
        nth: usize,
        product: &Product,
        flags: &Flags,
        servers: usize,
        protocol: Protocol,
        shape: Shape,
    ) -> Result<Subject> {
        self.progress.say(format!("start {}", product.name()));
        let place = self.site.place().beside(nth);
        Subject::start(product.clone(), flags, protocol, servers, shape, &place)
    }

    /// Takes the slices of one scenario from all `subjects` in turns. Returns them by subject, and then by round.
    pub fn alternate<S, T>(
        &mut self,
        scenario: &str,
        runner: Runner,
        subjects: &mut [S],
        mut take: impl FnMut(&mut S) -> Result<T>,
    ) -> Result<Vec<Vec<T>>> {
        runner.run(subjects.len(), |step| {
            self.progress.say(format!("{scenario}, {step}"));
            take(&mut subjects[step.subject])
        })
    }

    /// Adds a row to the table with this title, which its first row creates.
    pub fn row(&mut self, title: &str, cells: Cells) {
        let found = self.tables.iter().position(|table| table.title == title);
        let at = found.unwrap_or_else(|| {
            self.tables.push(Table::new(title, &[]));
            self.tables.len() - 1
        });
        self.tables[at].push(cells);
    }

    /// Adds a sentence that a reader needs to interpret the figures, unless the report has it.
    pub fn note(&mut self, note: impl Into<String>) {
        let note = note.into();
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Prints the tables, without the columns that have no figure, and the notes. Then writes the report.
    pub fn finish(self) -> Result<()> {
        self.finish_after(Ok(()))
    }

    /// The same, but writes no report if `result` is an error.
    pub fn finish_after(mut self, result: Result<()>) -> Result<()> {
        self.progress.clear();
        for mut table in self.tables {
            table.drop_empty_columns();
            self.report.table(table);
        }
        for note in self.notes {
            self.report.note(note);
        }
        result?;
        self.common.finish(&self.report)
    }
}

/// The scenarios that `--only` has named, or `all` if it has named none.
pub fn chosen<'s, T>(only: &'s [T], all: &'s [T]) -> &'s [T] {
    if only.is_empty() { all } else { only }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::{Error, harness::report::table::cells};

    #[test]
    fn rows_are_grouped_by_title_and_only_a_complete_run_is_written() {
        let root = tempfile::tempdir().unwrap();
        let common = Common {
            data_dir: Some(root.path().join("data")),
            keep_data: false,
            allow_tmpfs: true,
            report_dir: root.path().join("reports"),
            no_report: false,
            network: None,
        };
        let measured = || {
            let mut run = Run::new(&common, "kind").unwrap();
            for (title, n) in [("A", 1_u32), ("B", 2), ("A", 3)] {
                run.row(title, cells! { "n" => n, "peer" => None::<f64> });
                run.note("Once.");
            }
            run
        };
        let failure = Err(Error::Server("ended".into()));
        assert!(measured().finish_after(failure).is_err());
        assert!(!common.report_dir.exists());

        measured().finish().unwrap();
        let mut runs = fs::read_dir(common.report_dir.join("kind")).unwrap();
        let folder = runs.next().unwrap().unwrap().path();
        let text = fs::read_to_string(folder.join("report.md")).unwrap();
        let tables = "**A**\n\n| n |\n|--:|\n| 1 |\n| 3 |\n\n**B**\n\n| n |\n|--:|\n| 2 |\n";
        assert!(text.contains(tables), "{text}");
        assert_eq!(text.matches("Once.").count(), 1);
    }
}
