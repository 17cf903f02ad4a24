//! The DNS interface of an agent.
