//! A field whose drop code is compiled once.
//!
//! Otherwise each crate that drops a value compiles the drop code of all its fields again.

use std::{
    mem::{self, ManuallyDrop},
    ops::{Deref, DerefMut},
};

/// A value that is dropped by a function that is never inlined. The default of `T` must own no memory, because one
/// takes the value's place and is never dropped.
#[derive(Debug, Default)]
pub struct Outlined<T: Default>(ManuallyDrop<T>);

impl<T: Default> From<T> for Outlined<T> {
    fn from(value: T) -> Self {
        Self(ManuallyDrop::new(value))
    }
}

impl<T: Default> Deref for Outlined<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Default> DerefMut for Outlined<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<T: Default> Drop for Outlined<T> {
    #[inline(never)]
    fn drop(&mut self) {
        drop(mem::take(&mut *self.0));
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    #[test]
    fn the_value_is_dropped_once() {
        let shared = Rc::new(());
        let outlined = Outlined::from(Some(Rc::clone(&shared)));
        assert_eq!(Rc::strong_count(&shared), 2);
        drop(outlined);
        assert_eq!(Rc::strong_count(&shared), 1);
    }
}
