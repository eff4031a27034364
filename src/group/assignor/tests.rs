//! Tests of the assignors.

use base::{Random, SortedSet, Uuid};
use protocol::{PartitionRecord, TopicRecord};

use super::*;

type Targets = Vec<Vec<Partition>>;

/// Topics `a`, `b`, … with these numbers of partitions.
fn image(sizes: &[i32]) -> Image {
    let mut image = Image::default();
    for (letter, size) in (b'a'..).zip(sizes) {
        let (name, topic_id) = (char::from(letter).to_string().into(), Uuid([letter; 16]));
        image.replay(&TopicRecord { name, topic_id, ..Default::default() }.into()).unwrap();
        for partition_id in 0..*size {
            let (replicas, isr) = (vec![1], vec![1]);
            let record =
                PartitionRecord { topic_id, partition_id, replicas, isr, ..Default::default() };
            image.replay(&record.into()).unwrap();
        }
    }
    image
}

/// A member is the letters of its topics, and `!` if it is static. Also counts the slices.
fn assign(assignor: Assignor, image: &Image, members: &[&str], old: &Targets) -> (Targets, usize) {
    let classes = Vec::from_iter(SortedSet::from_iter(members));
    let subscribers = members.iter().enumerate().map(|(index, topics)| Subscriber {
        id: format!("{index:04}").into(),
        instance_id: topics.contains('!').then(|| "instance".into()),
        class: classes.binary_search(&topics).unwrap(),
        target: old.get(index).map(|it| it[..].into()),
    });
    let names = |topics: &str| topics.chars().map(|it| Str::from(it.to_string())).collect();
    let names = classes.iter().map(|topics| [names(topics), names(topics)]).collect();
    let mut computation = Computation::new(assignor, image.clone(), names, subscribers.collect());
    let (slices, changed) = (1..1_000)
        .find_map(|it| Some((it, computation.run_slice(crate::assignor::SLICE_WORK)?)))
        .unwrap();
    let mut targets = old.clone();
    targets.resize(members.len(), Vec::new());
    for (id, target) in changed {
        targets[id.parse::<usize>().unwrap()] = target.to_vec();
    }
    (targets, slices)
}

#[test]
fn small_assignments() {
    let cases: [(_, &[&str], _); 7] = [
        (Assignor::Range, &["ab", "ab"], "a0a1b0b1 a2b2"),
        (Assignor::Range, &["ab", "ab!"], "a2b2 a0a1b0b1"),
        (Assignor::Range, &["a", "a", "a", "ab"], "a0 a1 a2 b0b1b2"),
        (Assignor::Range, &["x", "a"], " a0a1a2"),
        (Assignor::Uniform, &["ab", "ab"], "a0a2b1 a1b0b2"),
        (Assignor::Uniform, &["ab", "a"], "b0b1b2 a0a1a2"),
        (Assignor::Uniform, &["x", ""], " "),
    ];
    for (assignor, members, expected) in cases {
        let (targets, slices) = assign(assignor, &image(&[3, 3]), members, &Vec::new());
        let name = |(topic, index): &Partition| format!("{}{index}", char::from(topic.0[0]));
        let shown: Vec<String> = targets.iter().map(|it| it.iter().map(name).collect()).collect();
        assert_eq!((&*shown.join(" "), slices), (expected, 1), "{assignor:?} {members:?}");
    }
}

#[test]
fn uniform_assignments_are_complete_balanced_and_sticky() {
    let (mut random, mut targets) = (Random::new(1), Vec::new());
    for round in 0..500 {
        let sizes = [0; 4].map(|_| 1 + random.below(12) as i32);
        let choices = ["", "a", "ab", "bc", "cd", "abcd"];
        let members: Vec<_> =
            (0..=random.below(7)).map(|_| choices[random.below(6) as usize]).collect();
        let image = image(&sizes);
        targets = assign(Assignor::Uniform, &image, &members, &targets).0;
        let wanted = (b'a'..).zip(sizes).filter(|it| members.concat().contains(char::from(it.0)));
        let wanted = wanted.flat_map(|(it, size)| (0..size).map(move |at| (Uuid([it; 16]), at)));
        let mut all = targets.concat();
        all.sort_unstable();
        assert_eq!(all, Vec::from_iter(wanted), "round {round}");
        for (topics, target) in members.iter().zip(&targets) {
            for letter in target.iter().map(|(topic, _)| char::from(topic.0[0])) {
                let mut rivals = members.iter().zip(&targets).filter(|it| it.0.contains(letter));
                assert!(topics.contains(letter), "round {round}");
                assert!(rivals.all(|it| it.1.len() + 1 >= target.len()), "round {round}");
            }
        }
        assert_eq!(assign(Assignor::Uniform, &image, &members, &targets).0, targets);
    }
}

#[test]
fn a_large_group_is_assigned_in_slices_and_a_join_moves_only_its_share() {
    let (image, members) = (image(&[1_000; 10]), ["abcdefghij"; 1_001]);
    for assignor in [Assignor::Range, Assignor::Uniform] {
        let (before, slices) = assign(assignor, &image, &members[1..], &Vec::new());
        assert!(before.iter().all(|target| target.len() == 10));
        assert!((5..20).contains(&slices), "{slices}");
        let (after, _) = assign(Assignor::Uniform, &image, &members, &before);
        assert_eq!(before.iter().zip(&after).filter(|(old, new)| old != new).count(), 9);
    }
}

#[test]
fn each_topic_is_spread_while_members_join_and_leave() {
    let sizes = [&[48, 24, 7][..], &[1; 23]].concat();
    let (image, topics) = (image(&sizes), String::from_iter('a'..='z'));
    let (mut targets, mut moves, mut needed) = (Targets::new(), 0, 0);
    for count in [1, 2, 3, 4, 7, 6, 5, 2, 3, 30, 29] {
        let before = targets.clone();
        targets = assign(Assignor::Uniform, &image, &vec![&*topics; count], &before).0;
        for target in &targets {
            assert!((102 / count..=102_usize.div_ceil(count)).contains(&target.len()));
            for (letter, size) in (b'a'..).zip(sizes.iter().map(|it| *it as usize)) {
                let held = target.iter().filter(|(topic, _)| topic.0[0] == letter).count();
                // The last member that leaves has too few partitions to keep each topic even.
                let even = size.div_ceil(count).max(5 * size / (4 * count));
                assert!(held <= even + usize::from(count == 29), "{count}");
            }
        }
        for (index, target) in targets.iter().enumerate() {
            let old = before.get(index).map_or(&[][..], |it| it);
            moves += target.iter().filter(|it| !old.contains(it)).count();
            needed += target.len().saturating_sub(old.len());
        }
    }
    assert_eq!(moves, needed, "spreading adds no move");
}

#[test]
fn a_departure_moves_only_the_partitions_of_that_member() {
    let mut random = Random::new(1);
    for round in 0..100 {
        let sizes = Vec::from_iter((0..2 + random.below(25)).map(|_| 1 + random.below(12) as i32));
        let (image, topics) = (image(&sizes), String::from_iter('a'..='z'));
        let mut targets = assign(Assignor::Uniform, &image, &[&*topics; 10], &Vec::new()).0;
        for count in (1..10).rev() {
            targets.remove(random.below(count + 1) as usize);
            let members = vec![&*topics; targets.len()];
            let after = assign(Assignor::Uniform, &image, &members, &targets).0;
            for (old, new) in targets.iter().zip(&after) {
                assert!(old.iter().all(|it| new.contains(it)), "round {round}, {count} members");
            }
            assert_eq!(assign(Assignor::Uniform, &image, &members, &after).0, after);
            targets = after;
        }
    }
}
