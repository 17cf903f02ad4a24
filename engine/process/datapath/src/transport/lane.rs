//! The meaning of `lane` in a dialler's Hello, which differs between servers and clients.

use wire::Hello;

/// The `lane` of a server's connection that carries no Raft messages.
pub(super) const FORWARDING_LANE: u16 = u16::MAX;

/// What a dialler asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// A server sends the Raft messages of the shards on this executor of its own.
    Raft(u16),
    /// A server forwards requests, which any front may serve.
    Forwarding,
    /// A client sends the requests for the shards on this executor.
    Chosen(u16),
    /// A client leaves the choice to the server.
    Any,
}

impl Lane {
    pub(crate) fn of_peer(hello: &Hello) -> Self {
        match hello.lane {
            FORWARDING_LANE => Self::Forwarding,
            executor => Self::Raft(executor),
        }
    }

    /// A client's `lane` counts only together with `lanes`, because an absent field reads as executor 0.
    pub(crate) fn of_client(hello: &Hello) -> Self {
        match hello.lanes {
            0 => Self::Any,
            _ => Self::Chosen(hello.lane),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(lane: u16, lanes: u16) -> Hello {
        Hello {
            lane,
            lanes,
            ..Hello::default()
        }
    }

    #[test]
    fn a_peer_names_its_executor_unless_it_forwards() {
        assert_eq!(Lane::of_peer(&hello(0, 0)), Lane::Raft(0));
        assert_eq!(Lane::of_peer(&hello(3, 4)), Lane::Raft(3));
        assert_eq!(Lane::of_peer(&hello(u16::MAX, 4)), Lane::Forwarding);
    }

    #[test]
    fn a_client_chooses_only_with_lanes_and_never_gets_the_lane_of_a_peer() {
        assert_eq!(Lane::of_client(&hello(3, 0)), Lane::Any);
        assert_eq!(Lane::of_client(&hello(0, 4)), Lane::Chosen(0));
        assert_eq!(Lane::of_client(&hello(u16::MAX, 4)), Lane::Chosen(u16::MAX));
    }
}
