//! Confines `CAP_DAC_READ_SEARCH`, with which a standby reads Consul's data directory, to one thread.
//!
//! Capabilities belong to a thread. It can change only its own, and passes them to the threads and programs that it
//! starts. So the main thread gives this one up before it starts any other thread than the holder, which starts
//! nothing and ends at the switch.

use std::{
    io,
    mem::MaybeUninit,
    ptr,
    sync::{Mutex, MutexGuard, PoisonError, mpsc},
    thread,
};

use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

const CAPABILITY: CapabilitySet = CapabilitySet::DAC_READ_SEARCH;

type Job = Box<dyn FnOnce() + Send>;

/// The queue of the thread that holds the capability.
static HOLDER: Mutex<Option<mpsc::Sender<Job>>> = Mutex::new(None);

fn holder() -> MutexGuard<'static, Option<mpsc::Sender<Job>>> {
    HOLDER.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Moves the capability, if the process has it, to the holder. Call it while the process has one thread.
///
/// # Errors
/// If the thread cannot be started, or the kernel refuses.
pub fn confine() -> io::Result<()> {
    let sets = capabilities(None)?;
    if !(sets.permitted | sets.inheritable).contains(CAPABILITY) {
        return Ok(());
    }
    let (jobs, inbox) = mpsc::channel::<Job>();
    let thread = thread::Builder::new().name("curia-reader".into());
    thread.spawn(move || inbox.into_iter().for_each(|job| job()))?;
    *holder() = Some(jobs);
    with(block_signals);
    give_up()
}

/// Runs `job` with the capability while there is a holder, and otherwise on this thread. Blocks.
pub fn with<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> T {
    let Some(jobs) = holder().clone() else {
        return job();
    };
    let (give, result) = mpsc::channel();
    let sent = jobs.send(Box::new(move || give.send(job()).unwrap_or_default()));
    sent.expect("the holder runs while it has a queue");
    result.recv().expect("the job has not panicked")
}

/// Ends the holder. No thread has the capability afterwards.
///
/// # Errors
/// If the kernel refuses.
pub fn release() -> io::Result<()> {
    if holder().is_some() {
        with(give_up)?;
        *holder() = None;
    }
    Ok(())
}

/// Removes the capability from this thread. The kernel then removes it from the ambient set too.
fn give_up() -> io::Result<()> {
    let mut sets = capabilities(None)?;
    sets.effective.remove(CAPABILITY);
    sets.permitted.remove(CAPABILITY);
    sets.inheritable.remove(CAPABILITY);
    Ok(set_capabilities(None, sets)?)
}

/// The holder starts before the agent blocks its signals, and would be given them with their default actions.
fn block_signals() {
    let mut all = MaybeUninit::uninit();
    // SAFETY: `sigfillset` initialises the set before it is read.
    unsafe {
        libc::sigfillset(all.as_mut_ptr());
        libc::pthread_sigmask(libc::SIG_BLOCK, all.as_ptr(), ptr::null_mut());
    }
}
