//! Delays the packets between loopback addresses, in a private network namespace.
//!
//! Routing rules lead the packets into a TUN device, and two threads write them back later. netem could do that, but some
//! kernels lack it.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    net::Ipv4Addr,
    os::fd::AsRawFd,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use curia_harness::{network, tool};

use crate::{Context, Error, Result};

const DEVICE: &str = "delay";
const PACKET_BYTES_MAX: usize = 65_535;

/// A namespace in which packets can be delayed. It lasts until the process ends.
#[derive(Debug)]
pub struct DelayedNetwork(());

impl DelayedNetwork {
    /// Moves this thread, and what it starts, into the namespace. A delayed packet takes `one_way`.
    pub fn enter(one_way: Duration) -> Result<Self> {
        let device = network::enter().and_then(|()| create_device()).map_err(|error| {
            Error::Environment(format!(
                "packets cannot be delayed: {error}; run this as root, on a host with `ip` and /dev/net/tun"
            ))
        })?;
        let mut reader = device.try_clone().context(|| "copy a descriptor".into())?;
        let (sender, delayed) = mpsc::channel();
        thread::spawn(move || {
            let mut packet = vec![0; PACKET_BYTES_MAX];
            while let Ok(bytes) = reader.read(&mut packet) {
                let _ = sender.send((Instant::now() + one_way, packet[..bytes].to_vec()));
            }
        });
        thread::spawn(move || {
            for (due, packet) in delayed {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                // TCP repeats a packet that the kernel refuses.
                let _ = (&device).write(&packet);
            }
        });
        Ok(Self(()))
    }

    /// Delays what goes from one of these addresses to another.
    pub fn delay_between(&self, addresses: &[Ipv4Addr]) -> Result<()> {
        for from in addresses {
            for to in addresses.iter().filter(|to| *to != from) {
                // `iif lo` selects what this host sends, so that a packet that was written back is delivered.
                ip(&format!(
                    "rule add pref 50 iif lo from {from} to {to} lookup 50"
                ))
                .context(|| format!("delay the packets from {from} to {to}"))?;
            }
        }
        Ok(())
    }
}

fn create_device() -> io::Result<File> {
    let device = File::options()
        .read(true)
        .write(true)
        .open("/dev/net/tun")?;
    // SAFETY: all zeros are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(DEVICE.bytes()) {
        *to = from as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: the pointer is to a local `ifreq`, which this request takes.
    if unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &raw mut request) } < 0 {
        return Err(io::Error::last_os_error());
    }
    // The packets come from this host's own loopback addresses, which a device otherwise refuses.
    for (setting, value) in [
        ("route_localnet", "1"),
        ("accept_local", "1"),
        ("rp_filter", "0"),
    ] {
        for scope in ["all", DEVICE] {
            fs::write(format!("/proc/sys/net/ipv4/conf/{scope}/{setting}"), value)?;
        }
    }
    ip(&format!("link set {DEVICE} mtu {PACKET_BYTES_MAX} up"))?;
    ip(&format!("route add default dev {DEVICE} table 50"))?;
    Ok(device)
}

fn ip(line: &str) -> io::Result<()> {
    tool("ip", &Vec::from_iter(line.split(' '))).map(drop)
}
