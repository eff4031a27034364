//! Stream threads under lost responses, failed writes and failovers. No task is ever active twice
//! or twice in one process, and the group converges once the faults end.

use base::{Random, SortedSet};

use super::*;

const SEEDS: u64 = 60;
const PARTITIONS: usize = 6;
const PROCESSES: usize = 3;

#[derive(Debug, Default)]
struct Thread {
    /// `None` while it is stopped.
    id: Option<String>,
    process: usize,
    epoch: i32,
    running: Vec<Task>,
    /// The last assignment received. The thread applies it at some later step.
    assigned: Vec<Task>,
    /// What it reported last, if the coordinator has confirmed that.
    reported: Option<Vec<Task>>,
}

impl Thread {
    fn heartbeat(&mut self, world: &mut World, loses_response: bool) {
        let Some(id) = &self.id else { return };
        let is_news = self.reported.as_ref() != Some(&self.running);
        let request = match self.epoch {
            0 => Request {
                process_id: Some(self.process.to_string().into()),
                ..joining(id, vec![stateful(), reading(1, TOPIC)])
            },
            epoch => request(id, epoch, is_news.then_some(&self.running)),
        };
        let response = send(world, request);
        self.reported = None;
        match response.error_code {
            _ if loses_response => {}
            NONE => {
                self.epoch = response.member_epoch;
                self.reported = Some(self.running.clone());
                if let Some(tasks) = assigned(&response) {
                    self.assigned = tasks;
                }
            }
            ErrorCode::NOT_COORDINATOR => {}
            ErrorCode::FENCED_MEMBER_EPOCH => {
                *self = Self { id: self.id.take(), process: self.process, ..Self::default() };
            }
            other => panic!("{other}"),
        }
    }

    /// Starts new tasks at once, and takes its time to stop the others.
    fn apply(&mut self, finishes: bool) {
        let is_same = |left: &Task, right: &Task| {
            (&left.subtopology, left.partition) == (&right.subtopology, right.partition)
        };
        let is_closing =
            |task: &Task| !finishes && !self.assigned.iter().any(|it| is_same(it, task));
        self.running.retain(is_closing);
        self.running.extend_from_slice(&self.assigned);
        self.running.sort();
    }
}

#[track_caller]
fn check_exclusive(threads: &[Thread], seed: u64) {
    let (mut active, mut by_process) = (SortedSet::new(), SortedSet::new());
    for (thread, task) in
        threads.iter().flat_map(|it| it.running.iter().map(move |task| (it, task)))
    {
        assert!(
            task.role != Role::Active || active.insert(task),
            "seed {seed}: {task:?} is active twice"
        );
        let is_first = by_process.insert((thread.process, &task.subtopology, task.partition));
        assert!(is_first, "seed {seed}: {task:?} is twice in process {}", thread.process);
    }
}

fn run(seed: u64) {
    let (mut random, standbys) = (Random::new(seed), seed as usize % 3);
    let mut world = configured(|config| {
        config.standby_replicas = standbys as i32;
        config.membership.assignment_interval.default_ms = seed as i32 % 2 * 20;
    });
    add_partitions(&mut world, TOPIC_ID, 2..PARTITIONS as i32);
    add_partitions(&mut world, Uuid(1_u128.to_be_bytes()), 2..PARTITIONS as i32);
    let thread = |slot| Thread { process: slot % PROCESSES, ..Thread::default() };
    let mut threads: Vec<Thread> = (0..7).map(thread).collect();
    for step in 0..400 {
        let slot = random.below(threads.len() as u64) as usize;
        match (random.below(100), threads[slot].id.clone()) {
            (0..30, None) => threads[slot].id = Some(format!("m{step}")),
            (0..5, Some(id)) => {
                threads[slot] = thread(slot);
                send(&mut world, request(&id, -1, None));
            }
            (5..7, _) => world.restart(),
            (roll, _) => {
                world.append_error = (roll < 14).then_some(ErrorCode::KAFKA_STORAGE_ERROR);
                threads[slot].heartbeat(&mut world, random.chance(20));
                world.append_error = None;
                threads[slot].apply(random.chance(50));
            }
        }
        world.advance_ms(5);
        check_exclusive(&threads, seed);
    }
    for _ in 0..10 {
        for (slot, thread) in threads.iter_mut().enumerate() {
            thread.id.get_or_insert(format!("last{slot}"));
            thread.heartbeat(&mut world, false);
            thread.apply(true);
        }
        world.advance_ms(20);
        check_exclusive(&threads, seed);
    }
    let running: usize = threads.iter().map(|it| it.running.len()).sum();
    assert_eq!(running, PARTITIONS * (2 + standbys), "seed {seed}");
    let before = described(&mut world, "g");
    assert_eq!(before.group_state, "Stable", "seed {seed}");
    world.restart();
    assert_eq!(described(&mut world, "g"), before, "seed {seed}");
}

#[test]
fn tasks_have_one_owner_and_the_group_converges() {
    (0..SEEDS).for_each(run);
}
