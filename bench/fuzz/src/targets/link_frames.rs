//! Fuzzes the frames of a link's compact stream. The first byte is the size of the pieces in which they arrive.

pub(super) fn run(input: &[u8]) {
    if let Some((piece_bytes, stream)) = input.split_first() {
        curia_link::check_frames(stream, usize::from(*piece_bytes));
    }
}
