//! Disk and socket I/O.

#[doc(hidden)]
pub use curia_io::large_files;
pub use curia_io::{
    AlignedBuf, BLOCK_BYTES, BackgroundDone, BackgroundLane, Dir, Disk, Fallbacks, FileDone,
    FileOp, Interest, LANE_OPS_MAX, LogDone, LogOp, LogRing, Readiness, Ring, RingError,
    RingOptions, SectorKey, SegmentNo, insist, is_unreadable, perform, prepare_segment, publish,
    replace_file,
};

/// An eventfd that wakes a sleeping executor when an operation completes.
pub mod event {
    pub use curia_io::event::Event;
}

/// An in-memory disk that simulates lost writes, torn writes, I/O errors and bit rot.
pub mod mem {
    pub use curia_io::mem::{Begun, Fault, MemDisk, Piece, Survival};
}

/// Writes files into a data directory on behalf of its owner.
pub mod owned_dir {
    pub use curia_io::owned_dir::replace_file;
}

/// Keeps stored data readable by its owner alone.
pub mod private {
    pub use curia_io::private::{DIR_MODE, FILE_MODE, create_dir, restrict};
}

/// Random numbers from the operating system.
pub mod random {
    pub use curia_io::random::random_u64;
}

/// The stamp that makes each sector of a log segment verifiable on its own.
pub mod sector {
    pub use curia_io::sector::{
        INCARNATION_MAX, SECTOR_BYTES, SECTOR_PAYLOAD_BYTES, SectorKey, Stamp, Verified,
        format_blank, seal, verify,
    };
}
