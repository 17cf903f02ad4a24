//! Fixes the seeds of all hashers in this program, so that counts repeat.
//!
//! The measured crates are unchanged, and a server keeps its random seeds. `ahash` and the standard
//! library's maps get theirs from the C library's `getrandom`, which this program replaces. raft-rs hashes
//! without a seed, and `curia-consensus` overwrites its random election timeout with a seeded one.

use std::ffi::c_uint;

use ahash::random_state::{RandomSource, set_random_source};

const RANDOM_BYTE: u8 = 0x5b;

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, bytes: usize, _flags: c_uint) -> isize {
    for at in 0..bytes {
        // SAFETY: the caller passes a buffer of this length.
        unsafe { buffer.add(at).write(RANDOM_BYTE) };
    }
    bytes as isize
}

/// Replaces the address that `ahash` mixes into the seed of each map.
struct Fixed;

impl RandomSource for Fixed {
    fn gen_hasher_seed(&self) -> usize {
        1
    }
}

/// Fixes the seeds. Must run before the first map is created.
pub fn fix() {
    set_random_source(Fixed).expect("no map exists yet");
    assert_eq!(
        curia_io::random::random_u64().to_le_bytes(),
        [RANDOM_BYTE; 8],
        "the crate `getrandom` does not call this program's function, so seeds would be random"
    );
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher, RandomState};

    #[test]
    fn maps_of_different_threads_hash_alike() {
        super::fix();
        let hashes = || {
            let standard = RandomState::new().hash_one("key");
            (standard, ahash::RandomState::new().hash_one("key"))
        };
        let in_a_thread = || std::thread::spawn(hashes).join().unwrap();
        assert_eq!(in_a_thread(), in_a_thread());
    }
}
