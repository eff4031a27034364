//! The commands that operate a cluster. The same scenarios run on three plain nodes, on three
//! secured nodes, and in a campaign on Kafka, where Kafka's tools must report the same.

mod cluster;
mod connections;
mod console;
mod failures;
mod fixture;
mod groups;
mod guards;
mod health;
mod help;
mod moves;
mod records;
mod scaling;
mod scaling_campaign;
mod security;
mod topics;
mod transactions;
mod usage;

use blackbox::{Target, target};

use self::fixture::Fixture;

#[test]
fn every_command_works_on_three_nodes() {
    run_scenarios(&Fixture::plain());
}

#[test]
fn every_command_works_with_tls_sasl_and_acls() {
    let fixture = Fixture::secured(target());
    run_scenarios(&fixture);
    security::permissions(&fixture);
    moves::voters(&fixture);
}

#[test]
fn a_cluster_grows_and_shrinks_despite_interruptions() {
    scaling::grow_and_shrink(&mut scaling::start([target(); 4]));
}

mod campaign {
    use super::*;

    #[test]
    #[ignore = "a campaign"]
    fn commands() {
        let fixture = Fixture::secured(Target::Kafka);
        run_scenarios(&fixture);
        security::permissions(&fixture);
        moves::voters(&fixture);
        connections::files_and_providers(&fixture);
        connections::profiles(&fixture);
    }

    #[test]
    #[ignore = "a campaign"]
    fn commands_that_scale() {
        let mut fixture = scaling::start([Target::Kafka; 4]);
        scaling::grow_and_shrink(&mut fixture);
        scaling::a_cancellation_from_elsewhere_stops_the_command(&fixture);
    }

    #[test]
    #[ignore = "a campaign"]
    fn commands_in_a_mixed_cluster() {
        use Target::{Corelane, Kafka};
        for programs in [[Kafka, Corelane, Kafka, Corelane], [Corelane, Kafka, Corelane, Kafka]] {
            scaling::grow_and_shrink(&mut scaling::start(programs));
        }
    }
}

fn run_scenarios(fixture: &Fixture) {
    topics::lifecycle(fixture);
    records::round_trips(fixture);
    records::positions(fixture);
    records::searches(fixture);
    records::rejections(fixture);
    groups::resume_and_reset(fixture);
    groups::lag_and_deleted_offsets(fixture);
    groups::rebalance(fixture);
    groups::other_types(fixture);
    transactions::blocked_group(fixture);
    transactions::hanging(fixture);
    cluster::status_and_configs(fixture);
    cluster::clients(fixture);
    usage::sizes_and_clients(fixture);
    usage::units(fixture);
    usage::terminal_width(fixture);
    cluster::reassign_and_elect(fixture);
    moves::a_plan_is_validated_as_a_whole(fixture);
    moves::a_plan_outlives_its_terminal_and_keeps_its_throttle(fixture);
    moves::maintenance(fixture);
    security::users_and_quotas(fixture);
    security::acls(fixture);
}
