//! Starts callgrind's instrumentation late, because a benchmark's preparation runs faster without it.

/// The flag of callgrind that leaves the start to [`start`], on targets where that works.
pub const DEFERRED: Option<&str> = if cfg!(target_arch = "x86_64") {
    Some("--instr-atstart=no")
} else {
    None
};

/// The client request `CALLGRIND_START_INSTRUMENTATION` of valgrind's `callgrind.h`.
pub fn start() {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: the rotations add up to 128 bits, so a real CPU changes only its flags. Valgrind
    // recognises the sequence, reads the request's six words, and writes `rdx`.
    unsafe {
        let request: [u64; 6] = [0x4354_0004, 0, 0, 0, 0, 0];
        std::arch::asm!(
            "rol rdi, 3; rol rdi, 13; rol rdi, 61; rol rdi, 51; xchg rbx, rbx",
            in("rax") request.as_ptr(),
            inout("rdx") 0u64 => _,
        );
    }
}
