//! The iterators of a sorted map.

use std::fmt;

use super::cursor::{Borrowed, Mutable, Owned};

/// Defines an iterator over a whole map, which yields `$value` for each `$pair`.
macro_rules! iterator {
    (
        $doc:literal, $name:ident $(<$life:lifetime>)?, $cursor:ident, $item:ty,
        |$pair:pat_param| $value:expr
    ) => {
        #[doc = $doc]
        pub struct $name<$($life,)? K, V> {
            pub(super) cursor: $cursor<$($life,)? (K, V)>,
            pub(super) remaining: usize,
        }

        impl<$($life,)? K, V> Iterator for $name<$($life,)? K, V> {
            type Item = $item;

            fn next(&mut self) -> Option<$item> {
                let $pair = self.cursor.next()?;
                self.remaining -= 1;
                Some($value)
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                (self.remaining, Some(self.remaining))
            }

            fn count(self) -> usize {
                self.remaining
            }

            fn last(mut self) -> Option<$item> {
                self.next_back()
            }
        }

        impl<$($life,)? K, V> DoubleEndedIterator for $name<$($life,)? K, V> {
            fn next_back(&mut self) -> Option<$item> {
                let $pair = self.cursor.next_back()?;
                self.remaining -= 1;
                Some($value)
            }
        }

        impl<$($life,)? K, V> ExactSizeIterator for $name<$($life,)? K, V> {}

        impl<$($life,)? K, V> fmt::Debug for $name<$($life,)? K, V> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($name)).field("remaining", &self.remaining).finish()
            }
        }
    };
}

iterator!("The entries.", Iter<'a>, Borrowed, (&'a K, &'a V), |(key, value)| (key, value));
iterator!("The keys.", Keys<'a>, Borrowed, &'a K, |(key, _)| key);
iterator!("The values.", Values<'a>, Borrowed, &'a V, |(_, value)| value);
iterator!("The entries.", IterMut<'a>, Mutable, (&'a K, &'a mut V), |(key, value)| (key, value));
iterator!("The values.", ValuesMut<'a>, Mutable, &'a mut V, |(_, value)| value);
iterator!("The entries.", IntoIter, Owned, (K, V), |pair| pair);
iterator!("The keys.", IntoKeys, Owned, K, |(key, _)| key);
iterator!("The values.", IntoValues, Owned, V, |(_, value)| value);

/// A derived `Clone` would require it of the keys and values.
macro_rules! clone {
    ($($name:ident),*) => {$(
        impl<K, V> Clone for $name<'_, K, V> {
            fn clone(&self) -> Self {
                Self { cursor: self.cursor.clone(), ..*self }
            }
        }
    )*};
}

clone!(Iter, Keys, Values);

/// The entries whose keys are within two bounds.
#[derive(derive_more::Debug)]
#[debug("Range")]
pub struct Range<'a, K, V>(pub(super) Borrowed<'a, (K, V)>);

impl<'a, K, V> Iterator for Range<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(|(key, value)| (key, value))
    }
}

impl<K, V> DoubleEndedIterator for Range<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.0.next_back().map(|(key, value)| (key, value))
    }
}
