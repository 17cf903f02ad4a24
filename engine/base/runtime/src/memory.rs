//! Determines the memory limit of this process, and how much of it is available now.
//!
//! Both cover the machine and every cgroup that contains this process, where a container or systemd unit sets its
//! limit. The page cache counts as available, since the kernel reclaims it.

use std::{fs, path::Path};

/// The memory files of one cgroup version.
struct Groups {
    root: &'static str,
    limit: &'static str,
    /// Above this the kernel throttles the process, which for a server without swap is a limit too.
    high: Option<&'static str>,
    used: &'static str,
    /// The page cache fields of `memory.stat`.
    files: [&'static str; 2],
}

const V1: Groups = Groups {
    root: "/sys/fs/cgroup/memory",
    limit: "memory.limit_in_bytes",
    high: None,
    used: "memory.usage_in_bytes",
    files: ["total_inactive_file", "total_active_file"],
};
const V2: Groups = Groups {
    root: "/sys/fs/cgroup",
    limit: "memory.max",
    high: Some("memory.high"),
    used: "memory.current",
    files: ["inactive_file", "active_file"],
};

/// Memory that this process may still allocate, bytes; `u64::MAX` if unknown.
pub fn available_bytes() -> u64 {
    available(|path| fs::read_to_string(path).ok())
}

/// The resident memory of this process, bytes; 0 if the kernel does not tell.
pub fn resident_bytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    number(&status, "VmRSS:").unwrap_or(0) * 1024
}

/// The least of the machine's memory, the cgroups' limits and the resource limits, bytes. Blocks.
pub fn limit_bytes() -> Option<u64> {
    limit(|path| fs::read_to_string(path).ok())
}

fn limit(read: impl Fn(&str) -> Option<String>) -> Option<u64> {
    let machine = read("/proc/meminfo").and_then(|text| number(&text, "MemTotal:"));
    let first = |text: &str| text.split_whitespace().next()?.parse::<u64>().ok();
    let groups = cgroups(&read).into_iter();
    let groups = groups.filter_map(|(groups, folder)| limit_of(groups, &folder, &read));
    let limits = read("/proc/self/limits").unwrap_or_default();
    let resources = ["Max data size", "Max address space"].into_iter();
    let resources = resources.filter_map(|name| first(limits.split_once(name)?.1));
    groups
        .chain(resources)
        .chain(machine.map(|kib| kib.saturating_mul(1024)))
        .min()
}

fn available(read: impl Fn(&str) -> Option<String>) -> u64 {
    let machine = read("/proc/meminfo").and_then(|text| number(&text, "MemAvailable:"));
    let machine = machine.map_or(u64::MAX, |kib| kib.saturating_mul(1024));
    let groups = cgroups(&read).into_iter();
    groups
        .filter_map(|(groups, folder)| left(groups, &folder, &read))
        .fold(machine, u64::min)
}

/// The folders of all cgroups that contain this process.
fn cgroups(read: &impl Fn(&str) -> Option<String>) -> Vec<(&'static Groups, String)> {
    let mut found = Vec::new();
    for line in read("/proc/self/cgroup").unwrap_or_default().lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else {
            continue;
        };
        let groups = match controllers {
            "" => &V2,
            _ if controllers.split(',').any(|name| name == "memory") => &V1,
            _ => continue,
        };
        // In a container the path may be the host's, while its own cgroup is mounted at the root.
        for group in Path::new(path).ancestors() {
            let group = group.to_string_lossy();
            let folder = format!("{}{}", groups.root, group.trim_end_matches('/'));
            found.push((groups, folder));
        }
    }
    found
}

/// The least of a cgroup's limits. Version 1 also shows those of the parents, which a container may hide.
fn limit_of(groups: &Groups, folder: &str, read: &impl Fn(&str) -> Option<String>) -> Option<u64> {
    let file = |name: &str| read(&format!("{folder}/{name}"));
    let own = [groups.limit].into_iter().chain(groups.high);
    let own = own.filter_map(|name| file(name)?.trim().parse().ok());
    let stat = file("memory.stat").unwrap_or_default();
    own.chain(number(&stat, "hierarchical_memory_limit")).min()
}

/// A cgroup's available memory; `None` if it has no limit.
fn left(groups: &Groups, folder: &str, read: &impl Fn(&str) -> Option<String>) -> Option<u64> {
    let limit = limit_of(groups, folder, read)?;
    let used: u64 = read(&format!("{folder}/{}", groups.used))?
        .trim()
        .parse()
        .ok()?;
    let stat = read(&format!("{folder}/memory.stat")).unwrap_or_default();
    let files = groups.files.iter().filter_map(|name| number(&stat, name));
    Some(limit.saturating_sub(used.saturating_sub(files.sum())))
}

/// The number on the line that starts with `name`.
fn number(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_whitespace);
    let mut words = lines.find_map(|mut words| (words.next() == Some(name)).then_some(words))?;
    words.next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(files: &[(&str, &str)]) -> u64 {
        available(|path| {
            let found = files.iter().find(|(known, _)| *known == path);
            found.map(|(_, text)| (*text).to_owned())
        })
    }

    #[test]
    fn the_limit_is_the_least_whatever_is_in_use() {
        let files = [
            ("/proc/self/cgroup", "0::/a/b\n"),
            ("/proc/meminfo", "MemTotal: 9 kB\nMemAvailable: 1 kB\n"),
            ("/sys/fs/cgroup/a/b/memory.max", "max\n"),
            ("/sys/fs/cgroup/a/memory.max", "8000\n"),
            (
                "/proc/self/limits",
                "Max data size unlimited unlimited bytes\nMax address space 7000 9000 bytes\n",
            ),
        ];
        let of_first = |count: usize| {
            limit(|path| Some(files[..count].iter().find(|it| it.0 == path)?.1.into()))
        };
        assert_eq!(
            [1, 3, 4, 5].map(of_first),
            [None, Some(9216), Some(8000), Some(7000)]
        );
    }

    #[test]
    fn a_throttle_and_a_hidden_parent_are_limits() {
        for (groups, path, text) in [
            ("0::/\n", "/sys/fs/cgroup/memory.high", "5000\n"),
            (
                "4:memory:/\n",
                "/sys/fs/cgroup/memory/memory.stat",
                "hierarchical_memory_limit 5000\n",
            ),
        ] {
            let files = [("/proc/self/cgroup", groups), (path, text)];
            let found = limit(|path| Some(files.iter().find(|it| it.0 == path)?.1.into()));
            assert_eq!(found, Some(5000), "{path}");
        }
    }

    #[test]
    fn the_least_of_machine_and_groups_counts() {
        let machine = (
            "/proc/meminfo",
            "MemTotal:  9 kB\nMemAvailable:       4 kB\n",
        );
        assert_eq!(of(&[]), u64::MAX);
        assert_eq!(of(&[machine]), 4096);
        // The process's own cgroup has no limit, but its parent has.
        let second = [
            machine,
            ("/proc/self/cgroup", "0::/a/b\n"),
            ("/sys/fs/cgroup/a/b/memory.max", "max\n"),
            ("/sys/fs/cgroup/a/b/memory.current", "900\n"),
            ("/sys/fs/cgroup/a/memory.max", "1000\n"),
            ("/sys/fs/cgroup/a/memory.current", "900\n"),
            (
                "/sys/fs/cgroup/a/memory.stat",
                "file 600\ninactive_file 200\nactive_file 100\n",
            ),
        ];
        assert_eq!(of(&second), 400);
        // A container that sees the host's path of its cgroup.
        let first = [
            machine,
            ("/proc/self/cgroup", "5:cpu:/\n4:memory:/docker/1\n0::/\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "1000\n"),
            ("/sys/fs/cgroup/memory/memory.usage_in_bytes", "1100\n"),
        ];
        assert_eq!(of(&first), 0);
    }
}
