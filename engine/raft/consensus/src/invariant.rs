//! The assertion with which the parts of a replica state their invariants.

/// In a build with assertions, panics with the rule and the listed values unless the condition holds. A mutant turns
/// the check off, so that its pin and the simulator's checkers must detect it by themselves.
macro_rules! invariant {
    ($rule:literal, $holds:expr, [$($value:expr),+]) => {
        debug_assert!(
            $holds || curia_fault::mutant::any_active(),
            concat!("replica: broken invariant: ", $rule $(, "; ", stringify!($value), " = {:?}")+)
            $(, $value)+
        )
    };
}

pub(crate) use invariant;
