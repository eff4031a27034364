//! The disk space that protective copies may use, so that live traffic outranks them (decision
//! 0008). Such copies are the output of a repair and the records that are set aside.
//!
//! | Free beyond the reserve | Copies that another replica has | Possible last copies |
//! |---|---|---|
//! | five quarters of the margin | may start | may start |
//! | the margin | continue | may start |
//! | three quarters of it | are given up | may start |
//! | half of it | are given up | continue |
//! | less | are given up | are given up |

use std::sync::Arc;

use base::Locked;
use io_api::Space;

/// The margin is a twentieth of the file system within these bounds, but at most an eighth of it.
/// It must last from one measurement until the copies are removed.
const MARGIN_BYTES_MIN: u64 = 256 << 20;
const MARGIN_BYTES_MAX: u64 = 4 << 30;

/// What is lost with a copy, which decides how long it may keep its space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopyKind {
    /// Another replica has the records.
    Replaceable,
    /// It may be the last copy of its records.
    Last,
}

/// A measurement of a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MeasuredSpace {
    /// The size and the free space of its file system.
    pub space: Space,
    /// The free space below which the directory refuses records.
    pub reserve_bytes: u64,
    /// The free space above which a full directory takes records again.
    pub return_bytes: u64,
    /// The part of the reserve that set-aside files may occupy, however full the directory is.
    pub sheltered_bytes: u64,
}

/// The node's view of the room for copies in one log directory. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct CopyRoom(Arc<Locked<State>>);

/// Space that is reserved for one copy until this is dropped.
#[derive(Debug)]
#[must_use = "the space is released when this is dropped"]
pub struct CopySpace {
    room: CopyRoom,
    kind: CopyKind,
    bytes: u64,
}

#[derive(Debug, Default)]
struct State {
    /// Without a measurement, only a failed write limits the copies.
    measured: Option<MeasuredSpace>,
    is_full: bool,
    replaceable: Claims,
    last: Claims,
}

/// The bytes that copies may have written, or may yet write, unseen by the latest measurement.
#[derive(Debug, Default)]
struct Claims {
    reserved: u64,
    released: u64,
    /// Those released before the latest measurement arrived, which may have been taken earlier.
    released_before: u64,
}

impl CopyRoom {
    /// Reserves `bytes`, unless they would not leave the margin for live traffic. They count as
    /// unwritten until they are released.
    pub fn reserve(&self, kind: CopyKind, bytes: u64) -> Option<CopySpace> {
        self.0.with(|state| {
            // A possible last copy does not wait for the others, which give way if they must.
            let claimed = match kind {
                CopyKind::Replaceable => state.replaceable.bytes() + state.last.bytes(),
                CopyKind::Last => state.last.bytes(),
            };
            let needed = claimed.saturating_add(bytes);
            let fits = |it: MeasuredSpace| {
                it.start_level(kind).saturating_add(needed) <= it.space.usable_bytes
            };
            if state.is_full || !state.measured.is_none_or(fits) {
                return None;
            }
            state.claims(kind).reserved += bytes;
            debug_assert!(!state.needs_room(kind), "a copy starts only where it may continue");
            Some(CopySpace { room: self.clone(), kind, bytes })
        })
    }

    /// Whether running copies of this kind must be abandoned. The bytes that copies have reserved
    /// cannot cause that by themselves.
    pub fn needs_room(&self, kind: CopyKind) -> bool {
        self.0.with(|state| state.needs_room(kind))
    }

    /// How much the finished copies of this kind must free. It is 0 while they may stay.
    pub fn lacking_bytes(&self, kind: CopyKind) -> u64 {
        self.0.with(|state| {
            let Some(measured) = state.measured.filter(|_| state.needs_room(kind)) else {
                return 0;
            };
            let return_level = if state.is_full { measured.return_bytes } else { 0 };
            let level = measured.start_level(kind).max(return_level.saturating_add(1));
            level.saturating_sub(measured.space.usable_bytes)
        })
    }

    /// See [`MeasuredSpace::sheltered_bytes`].
    pub fn sheltered_bytes(&self) -> u64 {
        self.0.with(|state| state.measured.map_or(0, |it| it.sheltered_bytes))
    }

    /// Takes a measurement. `None` means that the file system reports no size.
    pub fn on_measured(&self, measured: Option<MeasuredSpace>) {
        self.0.with(|state| {
            state.measured = measured;
            for claims in [&mut state.replaceable, &mut state.last] {
                claims.released_before = std::mem::take(&mut claims.released);
            }
        });
    }

    /// Records whether the directory refuses records, which a quota can cause beside free space.
    pub fn set_full(&self, is_full: bool) {
        self.0.with(|state| state.is_full = is_full);
    }
}

impl CopySpace {
    /// See [`CopyRoom::needs_room`].
    pub(crate) fn must_be_abandoned(&self) -> bool {
        self.room.needs_room(self.kind)
    }
}

impl Drop for CopySpace {
    fn drop(&mut self) {
        self.room.0.with(|state| {
            let claims = state.claims(self.kind);
            claims.reserved -= self.bytes;
            claims.released += self.bytes;
        });
    }
}

impl State {
    fn claims(&mut self, kind: CopyKind) -> &mut Claims {
        match kind {
            CopyKind::Replaceable => &mut self.replaceable,
            CopyKind::Last => &mut self.last,
        }
    }

    fn needs_room(&self, kind: CopyKind) -> bool {
        self.is_full || self.measured.is_some_and(|it| it.space.usable_bytes < it.stop_level(kind))
    }
}

impl Claims {
    fn bytes(&self) -> u64 {
        self.reserved + self.released + self.released_before
    }
}

impl MeasuredSpace {
    /// The free space that a new copy must leave.
    fn start_level(&self, kind: CopyKind) -> u64 {
        self.stop_level(kind).saturating_add(self.margin_bytes() / 4)
    }

    /// The free space below which copies are given up.
    fn stop_level(&self, kind: CopyKind) -> u64 {
        self.reserve_bytes.saturating_add(match kind {
            CopyKind::Replaceable => self.margin_bytes(),
            CopyKind::Last => self.margin_bytes() / 2,
        })
    }

    fn margin_bytes(&self) -> u64 {
        let total_bytes = self.space.total_bytes;
        (total_bytes / 20).clamp(MARGIN_BYTES_MIN, MARGIN_BYTES_MAX).min(total_bytes / 8)
    }
}

#[cfg(test)]
mod tests {
    use super::CopyKind::{Last, Replaceable};
    use super::*;

    const MB: u64 = 1 << 20;

    /// Measures a disk with the default reserve. One of 800 MB has a margin of 100 MB.
    fn measure(room: &CopyRoom, total_mb: u64, free_mb: u64) {
        let space = Space { total_bytes: total_mb * MB, usable_bytes: free_mb * MB };
        let reserve_bytes = (total_mb / 100).min(1_024) * MB;
        let (return_bytes, sheltered_bytes) = (2 * reserve_bytes, 0);
        room.on_measured(Some(MeasuredSpace {
            space,
            reserve_bytes,
            return_bytes,
            sheltered_bytes,
        }));
    }

    #[test]
    fn replaceable_copies_give_way_before_possible_last_ones() {
        // For each kind: whether a copy may start, and the megabytes that finished ones must free.
        for (free_mb, expected) in [
            (133, [(true, 0), (true, 0)]),
            (132, [(false, 0), (true, 0)]),
            (108, [(false, 0), (true, 0)]),
            (107, [(false, 26), (true, 0)]),
            (82, [(false, 51), (false, 0)]),
            (57, [(false, 76), (false, 26)]),
        ] {
            let room = CopyRoom::default();
            measure(&room, 800, free_mb);
            let found = [Replaceable, Last].map(|kind| {
                assert_eq!(room.needs_room(kind), room.lacking_bytes(kind) > 0);
                (room.reserve(kind, 0).is_some(), room.lacking_bytes(kind) / MB)
            });
            assert_eq!(found, expected, "{free_mb} MB");
        }
    }

    #[test]
    fn a_segment_can_be_repaired_on_an_ordinary_disk_that_is_nine_tenths_full() {
        for total_mb in [50 << 10, 100 << 10, 1 << 20, 16 << 20] {
            let room = CopyRoom::default();
            measure(&room, total_mb, total_mb / 10);
            assert!(room.reserve(Replaceable, 1 << 30).is_some(), "{total_mb} MB");
        }
    }

    #[test]
    fn reserved_bytes_count_until_a_measurement_must_have_seen_them() {
        let room = CopyRoom::default();
        measure(&room, 800, 233);
        let space = room.reserve(Replaceable, 100 * MB).expect("it leaves the margin");
        assert!(room.reserve(Replaceable, 1).is_none());
        measure(&room, 800, 133);
        assert!(!space.must_be_abandoned(), "it has written only what it reserved");
        drop(space);
        for has_room in [false, true] {
            measure(&room, 800, 233);
            assert_eq!(room.reserve(Replaceable, 1).is_some(), has_room);
        }
    }

    #[test]
    fn a_possible_last_copy_does_not_wait_for_a_repair() {
        let room = CopyRoom::default();
        measure(&room, 800, 233);
        let _repair = room.reserve(Replaceable, 100 * MB).expect("it leaves the margin");
        let _last = room.reserve(Last, 150 * MB).expect("the repair would give way");
        assert!(room.reserve(Last, 1).is_none());
    }

    #[test]
    fn a_failed_write_stops_copies_whatever_the_free_space() {
        let room = CopyRoom::default();
        let space = room.reserve(Last, 1 << 40).expect("the size is unknown");
        room.set_full(true);
        assert!(space.must_be_abandoned() && room.reserve(Last, 1).is_none());
    }
}
