//! A panic for a variant that cannot occur.

use std::any::type_name;
use std::fmt::Debug;
use std::mem::discriminant;

/// Panics with the type of `value` and the index of its variant.
///
/// Its contents stay out of the message: they may be a user's data, and formatting them would
/// compile `Debug` for every type within (decision 0039).
#[track_caller]
#[inline]
pub fn unexpected<T>(value: &T) -> ! {
    fail(type_name::<T>(), &discriminant(value))
}

#[cold]
#[track_caller]
fn fail(name: &str, variant: &dyn Debug) -> ! {
    panic!("unexpected {name}: {variant:?}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_message_names_the_variant_but_not_its_contents() {
        let panic = std::panic::catch_unwind(|| super::unexpected(&Some("secret"))).unwrap_err();
        let message = panic.downcast::<String>().unwrap();
        assert_eq!(*message, "unexpected core::option::Option<&str>: Discriminant(1)");
    }
}
