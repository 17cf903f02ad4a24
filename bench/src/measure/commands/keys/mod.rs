//! `curia-bench keys`: measures TTLs, counters, appends, ranges and the partition depth against their targets.
//!
//! Each scene has three servers of its own. A ratio is the median over rounds in which its two sides alternate.

mod requests;
mod servers;
mod waits;

use std::time::{Duration, Instant};

use clap::{Args, ValueEnum, value_parser};
use serde_json::json;
use wire::{Depths, Placement};

use self::{
    requests::{Numbered, PAGE_KEYS, PAGES, Verb},
    servers::Servers,
};
use crate::{
    Result,
    harness::{
        cluster::Product,
        command::{Common, CuriaBinary},
        report::{
            spread::Spread,
            table::{cells, group, number, optional},
            target::Target,
        },
    },
    measure::{
        run::Run,
        runner::{Runner, median, ratios},
        slice::Slice,
    },
};

/// The keys that plain puts overwrite.
const PUT_KEYS: u32 = 16_384;
/// Of the keys that are loaded, so that millions of them fit three servers on one machine.
const LOADED_VALUE_BYTES: usize = 16;
const SHARDS: u16 = 8;

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    /// Only these scenes, separated by commas [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Scene>,
    /// Writes or counts in a slice. A slice of pages has a tenth as many requests.
    #[arg(long, default_value_t = 200_000, value_parser = value_parser!(u32).range(10..))]
    requests: u32,
    /// Slices for each side of a ratio.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u8).range(1..))]
    rounds: u8,
    /// Length of a value that a slice writes, bytes.
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u16).range(16..))]
    value_bytes: u16,
    /// Keys that get one deadline.
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u32).range(100..))]
    expiring_keys: u32,
    /// Keys of the smaller store whose ranges are read.
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u32).range(100..))]
    few_keys: u32,
    /// Keys of the larger one.
    #[arg(long, default_value_t = 10_000_000, value_parser = value_parser!(u32).range(100..))]
    many_keys: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Scene {
    /// The rates of increments and appends.
    Sequences,
    /// The CPU time of a put with a TTL.
    Ttl,
    /// The memory of a TTL, and the waits while many keys expire at once.
    Expiry,
    /// The CPU time of pages and counts in a small and a large store.
    Ranges,
    /// The busiest thread with a partition depth.
    Depth,
}

struct Scenes<'a> {
    run: Run<'a>,
    options: &'a Options,
    product: Product,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let mut scenes = Scenes {
        product: options.curia.product()?,
        run: Run::new(&options.common, "keys")?,
        options,
    };
    let about = "Servers and load generator share these cores; closed loop.";
    scenes.run.report.about(about);
    for scene in Scene::value_variants() {
        if !options.only.is_empty() && !options.only.contains(scene) {
            continue;
        }
        scenes.run.progress.say(format!("{scene:?}"));
        match scene {
            Scene::Sequences => scenes.sequences(),
            Scene::Ttl => scenes.ttl(),
            Scene::Expiry => scenes.expiry(),
            Scene::Ranges => scenes.ranges(),
            Scene::Depth => scenes.depth(),
        }?;
    }
    scenes.run.note(
        "A ratio is the median of the rounds, with their least and greatest. CPU time is that of all servers; with one \
         shard it runs until they are idle. `scripts/track` has the cost of plain puts and gets.",
    );
    scenes.run.finish()
}

impl Scenes<'_> {
    /// Starts the `n`-th of the clusters that run at once, with one shard.
    fn start(&self, n: usize) -> Result<Servers> {
        Servers::start(
            &self.product,
            self.run.site.place().beside(n),
            Placement::new(1),
        )
    }

    fn runner(&self) -> Runner {
        Runner::new(self.options.rounds.into()).with_warm_up()
    }

    fn sequences(&mut self) -> Result<()> {
        let mut servers = self.start(0)?;
        let value_bytes = self.options.value_bytes.into();
        let among = |keys, prefix| Numbered::among(keys, prefix, value_bytes);
        let [puts, adds, appends, creations] = self.runner().run_array(|step| {
            let (verb, keys) = match step.subject {
                0 => (Verb::Put, among(PUT_KEYS, "puts/")),
                1 => (Verb::Add, among(1, "counter/")),
                2 => (Verb::Append, among(1, "queue/")),
                _ => (Verb::Put, Numbered::ascending("queue/", value_bytes)),
            };
            servers.delete("queue/")?;
            servers.measure(verb, keys, self.options.requests)
        })?;
        for (name, sides) in [
            ("increments of one key ÷ puts", [&adds[..], &puts]),
            ("appends to one prefix ÷ puts", [&appends, &puts]),
            ("appends ÷ puts of new keys", [&appends, &creations]),
        ] {
            let name = format!("{name}, per s");
            self.ratio(&name, sides, Slice::rate, Target::AtLeast(0.7));
        }
        Ok(())
    }

    fn ttl(&mut self) -> Result<()> {
        let mut servers = self.start(0)?;
        let keys = Numbered::ascending("records/", self.options.value_bytes.into());
        let [own, puts] = self.runner().run_array(|step| {
            servers.delete(keys.prefix)?;
            let verb = [Verb::PutWithTtl, Verb::Put][step.subject];
            servers.measure(verb, keys.clone(), self.options.requests)
        })?;
        let name = "a put of a new key with a TTL and its expiry ÷ without, CPU µs";
        self.ratio(name, [&own, &puts], Slice::cpu_us, Target::AtMost(1.6));
        Ok(())
    }

    fn expiry(&mut self) -> Result<()> {
        let mut servers = self.start(0)?;
        let pages = self.options.expiring_keys / PAGE_KEYS;
        let keys = pages * PAGE_KEYS;
        let mut write = |verb| -> Result<_> {
            let began = Instant::now();
            servers.measure(verb, Numbered::ascending(PAGES, LOADED_VALUE_BYTES), pages)?;
            Ok((began.elapsed(), servers.heap_bytes()? / f64::from(keys)))
        };
        let (_, without) = write(Verb::PutPage)?;
        let (took, with) = write(Verb::ExpirePage(Instant::now() + servers::EXPIRY_MAX))?;
        let deadline = Instant::now() + 2 * took + Duration::from_secs(4);
        write(Verb::ExpirePage(deadline))?;
        let name = "the leader's heap for a key with a TTL − without, bytes";
        let sides = [Some(with), Some(without)];
        self.row(
            name,
            sides,
            &Spread::of([with - without]),
            Target::AtMost(64.0),
        );
        let waits = waits::longest_ms(&mut servers, |servers| {
            if Instant::now() > deadline {
                let what = "the deadline came before it was set: repeat on a quieter machine";
                return Err(servers.cluster.failure(what));
            }
            servers.wait_until_empty(PAGES)
        })?;
        for (verb, wait_ms) in ["get", "put"].into_iter().zip(waits) {
            let name = format!("longest wait of a {verb} while they expire, thread's CPU ms");
            self.row(&name, [None; 2], &Spread::of(wait_ms), Target::AtMost(20.0));
        }
        self.run.note(format!(
            "The last of {} keys with one deadline was gone {} s after it.",
            group(keys.into()),
            number(deadline.elapsed().as_secs_f64())
        ));
        Ok(())
    }

    fn ranges(&mut self) -> Result<()> {
        let sizes = [self.options.many_keys, self.options.few_keys];
        let mut stores = Vec::new();
        for keys in sizes {
            let mut servers = self.start(stores.len())?;
            let all = Numbered::ascending(PAGES, LOADED_VALUE_BYTES);
            servers.measure(Verb::PutPage, all, keys / PAGE_KEYS)?;
            stores.push(servers);
        }
        let [many, few] = sizes.map(|keys| group(keys.into()));
        let requests = self.options.requests;
        for (name, verb, requests) in [
            ("a page of 100", Verb::Page, requests / 10),
            ("a page of 100 in reverse", Verb::ReversePage, requests / 10),
            ("a count", Verb::Count, requests),
        ] {
            let [own, base] = self.runner().run_array(|step| {
                let pages = Numbered::among(sizes[step.subject] / PAGE_KEYS, PAGES, 0);
                stores[step.subject].measure(verb, pages, requests)
            })?;
            let name = format!("{name} among {many} keys ÷ {few}, CPU µs");
            self.ratio(&name, [&own, &base], Slice::cpu_us, Target::AtMost(2.0));
        }
        Ok(())
    }

    fn depth(&mut self) -> Result<()> {
        let depth = "objects/=2".parse().expect("it is a depth");
        let depths = Depths::new(vec![depth]).expect("one depth overlaps no other");
        let placement = Placement::with_depths(SHARDS, depths);
        let mut servers = Servers::start(&self.product, self.run.site.place(), placement)?;
        let [own, base] = self.runner().run_array(|step| {
            let prefix = ["objects/", "objects-"][step.subject];
            let keys = Numbered::among(PUT_KEYS, prefix, self.options.value_bytes.into());
            servers.measure(Verb::Put, keys, self.options.requests)
        })?;
        let name = "8 shards, a put below a depth ÷ many first segments, busiest thread's CPU µs";
        self.ratio(
            name,
            [&own, &base],
            Slice::busiest_thread_us,
            Target::AtMost(1.1),
        );
        Ok(())
    }

    fn ratio(
        &mut self,
        name: &str,
        sides: [&[Slice]; 2],
        figure: fn(&Slice) -> Option<f64>,
        target: Target,
    ) {
        let medians = sides.map(|slices| median(slices, figure));
        self.row(name, medians, &ratios(sides[0], sides[1], figure), target);
    }

    fn row(&mut self, name: &str, [own, base]: [Option<f64>; 2], result: &Spread, target: Target) {
        let median = result.median();
        self.run.report.raw(&json!({
            "figure": name, "own": own, "base": base, "result": result, "target": target.to_string(),
            "reached": target.is_met(median),
        }));
        let cells = cells! {
            "figure" => name,
            "own" => own,
            "base" => base,
            "result" => if result.count() == 1 { optional(median) } else { result.to_string() },
            "target" => target.to_string(),
            "reached" => target.verdict(median),
        };
        let title = "Three servers, native, 256 in flight for each shard";
        self.run.row(title, cells);
    }
}
