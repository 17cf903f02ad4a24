//! Shows an agent more processors than the machine has, so that default flags arrange it as on a large one.

use std::{fs, path::Path, process::Command};

use crate::{Context, Result, output};

/// The processors that such an agent sees.
pub const PROCESSORS: usize = 8;

/// Replaces the affinity mask, and hides a container's CPU quota.
const SOURCE: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <stdarg.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set) {
    CPU_ZERO_S(size, set);
    for (int cpu = 0; cpu < PROCESSORS; cpu++) CPU_SET_S(cpu, size, set);
    return 0;
}

int open64(const char *path, int flags, ...) {
    if (strstr(path, "/cpu.max") || strstr(path, "/cpu.cfs_quota_us")) {
        errno = ENOENT;
        return -1;
    }
    va_list rest;
    va_start(rest, flags);
    int mode = va_arg(rest, int);
    va_end(rest);
    return syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}
"#;

/// Builds a library in `dir` with `cc`. Returns the environment in which an agent preloads it.
pub fn environment(dir: &Path) -> Result<[(String, String); 2]> {
    let source = dir.join("large_machine.c");
    fs::write(&source, SOURCE).context(|| format!("write {}", source.display()))?;
    let mut compiler = Command::new("cc");
    compiler.arg(format!("-DPROCESSORS={PROCESSORS}"));
    compiler.args([
        "-shared",
        "-fPIC",
        "large_machine.c",
        "-o",
        "large_machine.so",
    ]);
    output(compiler.current_dir(dir)).context(|| "build large_machine.so with cc".into())?;
    // `LD_PRELOAD` cannot have a path with a space.
    Ok([
        ("LD_LIBRARY_PATH".into(), dir.display().to_string()),
        ("LD_PRELOAD".into(), "large_machine.so".into()),
    ])
}
