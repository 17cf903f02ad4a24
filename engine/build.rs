//! Tells the `curia` binary its level of optimisation, which no `cfg` shows.

fn main() {
    let level = std::env::var("OPT_LEVEL").expect("cargo sets it");
    println!("cargo::rustc-env=CURIA_OPT_LEVEL={level}");
    println!("cargo::rerun-if-changed=build.rs");
}
