//! Watches the copies that the brokers write for repairs and truncations.

use std::cell::Cell;
use std::rc::Rc;

use base::Token;
use io_api::FileEffect;
use sim_driver::Disk;

use super::{BROKERS, DamageRun, RESERVE_BYTES};

/// The extensions of a segment's replacement, and of records that are set aside.
const COPIES: [&str; 3] = ["cleaned", "set-aside", "unconfirmed"];

#[derive(Debug, Default)]
pub(super) struct Observer {
    /// Whether a broker has written to a segment's replacement since this was last cleared.
    pub(super) has_begun_repair: Cell<bool>,
    /// Whether a copy has left less than the reserve free, so that its directory counts as full.
    pub(super) has_filled_disk: Cell<bool>,
}

impl Observer {
    /// The nodes must have been added.
    pub(super) fn install(self: &Rc<Self>, run: &mut DamageRun) {
        for node in BROKERS {
            let observer = Rc::clone(self);
            run.env.world.observe_changes(node, move |disk, effect| {
                observer.on_change(disk, effect);
                None
            });
        }
    }

    fn on_change(&self, disk: &Disk, effect: &FileEffect<Token>) {
        let FileEffect::Write { file, parts, .. } = effect else { return };
        let path = file.path();
        let Some(extension) = path.extension().and_then(|it| it.to_str()) else { return };
        if COPIES.contains(&extension) {
            let bytes = parts.iter().map(|it| it.len() as u64).sum::<u64>();
            let left = disk.space().usable_bytes.saturating_sub(bytes);
            self.has_filled_disk.update(|it| it || left < RESERVE_BYTES);
            self.has_begun_repair.update(|it| it || extension == COPIES[0]);
        }
    }
}
