//! The tagged field of a safe stop.

use base::Random;
use protocol::UnknownTags;
use protocol::safe_stop::{StopMode, StopRequest, StopResponse};

use crate::mutate;

/// Whatever is accepted must round-trip.
pub(crate) fn fuzz_field(random: &mut Random) -> bool {
    let mut tags = UnknownTags::default();
    if random.chance(50) {
        StopRequest {
            cluster_id: "id".to_owned(),
            node: 3,
            mode: StopMode::Removal,
            settle_seconds: 300,
            min_isr: 2,
        }
        .write(&mut tags);
    } else {
        let lines = vec!["a line".to_owned(); random.below(3) as usize];
        StopResponse::new(lines.clone(), lines).write(&mut tags);
    }
    let mut field = tags.0[0].1.to_vec();
    mutate(random, &mut field);
    tags.0[0].1 = field.into();
    let (request, response) = (StopRequest::read(&tags), StopResponse::read(&tags));
    tags.0.clear();
    request.iter().for_each(|it| it.write(&mut tags));
    assert_eq!(StopRequest::read(&tags), request);
    tags.0.clear();
    response.iter().for_each(|it| it.write(&mut tags));
    assert_eq!(StopResponse::read(&tags), response);
    request.is_some() || response.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutated_fields_are_rejected_or_round_trip() {
        let mut random = Random::new(1);
        let accepted = (0..5_000).filter(|_| fuzz_field(&mut random)).count();
        assert!((100..4_900).contains(&accepted), "{accepted}");
    }
}
