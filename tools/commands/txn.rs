//! `corelane txn`.

use base::CompactSort;
use clap::{Args, Subcommand};
use client::Result;
use cluster_state::{OpenProducer, Transaction};
use protocol::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::{
    DescribeTransactionsRequest, ErrorCode, InitProducerIdRequest, WriteTxnMarkersRequest,
};

use crate::error::{check, fatal, has_code, is_denied, single};
use crate::offsets;
use crate::parse::now_ms;
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, row};
use crate::session::{Partition, Route, Session, label, partition_id};
use crate::transactions::{self, Transactions};

const COLUMNS: &str =
    "transactional_id state coordinator? producer_id? epoch? age_ms timeout_ms? partition_count";

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Lists open transactions, or finds those that block partitions.
    List(List),
    /// Shows a transaction, and where it starts in each partition.
    Describe {
        /// The transactional id.
        id: String,
    },
    /// Aborts a transaction and fences its producer, or aborts a hanging transaction.
    Abort(Abort),
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Include transactional ids without an open transaction.
    #[arg(short, long, conflicts_with_all = ["blocking", "topic"])]
    all: bool,
    /// Show the transaction that holds each partition's last stable offset, even a hanging one.
    #[arg(long)]
    blocking: bool,
    /// Like --blocking, for one topic.
    #[arg(short, long)]
    topic: Option<String>,
    /// Only these partitions of the topic, separated by commas.
    #[arg(short, long, value_name = "INDEX", value_delimiter = ',', requires = "topic")]
    partition: Vec<i32>,
}

#[derive(Debug, Args)]
pub(crate) struct Abort {
    /// The transactional id.
    #[arg(required_unless_present = "topic")]
    #[arg(conflicts_with_all = ["topic", "partition", "start_offset"])]
    id: Option<String>,
    /// The topic of a hanging transaction, which no coordinator knows.
    #[arg(short, long, requires_all = ["partition", "start_offset"])]
    topic: Option<String>,
    /// The partition of the hanging transaction.
    #[arg(short, long, value_name = "INDEX")]
    partition: Option<i32>,
    /// The first offset of the hanging transaction, from `txn list --blocking`.
    #[arg(long, value_name = "OFFSET")]
    start_offset: Option<i64>,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Action {
    pub(crate) fn run(&self, session: &mut Session) -> Result<Report> {
        match self {
            Self::List(list) if list.blocking || list.topic.is_some() => list.by_partition(session),
            Self::List(list) => list.by_id(session),
            Self::Describe { id } => describe(session, id),
            Self::Abort(abort @ Abort { id: Some(id), .. }) => abort.fence(session, id),
            Self::Abort(abort) => abort.hanging(session),
        }
    }
}

impl List {
    fn by_id(&self, session: &mut Session) -> Result<Report> {
        let (mut report, mut table) = (Report::default(), Table::new("transactions", COLUMNS));
        session.accept_partial_results();
        let mut all =
            Vec::from_iter(transactions::list(session, !self.all, &mut report)?.into_values());
        all.compact_sort_by(|a, b| a.1.id.cmp(&b.1.id));
        all.iter().for_each(|(coordinator, it)| table.push(summary(*coordinator, it)));
        Ok(report.with(table))
    }

    fn by_partition(&self, session: &mut Session) -> Result<Report> {
        let partitions = session.select(self.topic.as_deref(), &self.partition)?;
        session.accept_partial_results();
        let (mut report, mut blocked) = (Report::default(), Vec::new());
        for (partition, log) in offsets::logs(session, &partitions) {
            let log = report.partial(log).filter(|log| log.unstable_records() > 0);
            blocked.extend(log.map(|log| (partition, log.last_stable)));
        }
        let open = transactions::list(session, true, &mut report)?;
        // A transaction that ended during the listing must not look like a hanging one.
        let again = offsets::logs(session, &Vec::from_iter(blocked.iter().map(|it| it.0.clone())));
        let columns = "topic partition start_offset held_records? transactional_id \
             state? producer_id? age_ms";
        let mut table = Table::new("partitions", columns);
        for ((partition, last_stable), log) in blocked.into_iter().zip(again.into_values()) {
            let Some(log) = report.partial(log).filter(|it| it.last_stable == last_stable) else {
                continue;
            };
            let producer = log.open.first();
            let owner = producer.and_then(|it| owner(&open, it, &partition));
            table.push(row![
                &*partition.0,
                partition.1,
                producer.map_or(last_stable, |it| it.first_offset),
                log.unstable_records(),
                owner.map(|it| &*it.id),
                owner.map_or("Unknown", |it| &it.state),
                producer.map(|it| it.producer_id),
                owner.and_then(|it| it.age_ms(now_ms())),
            ]);
        }
        Ok(report.with(table))
    }
}

impl Abort {
    fn fence(&self, session: &mut Session, id: &str) -> Result<Report> {
        let (_, transaction) = find(session, id)?;
        if transaction.state != "Ongoing" {
            return Err(fatal(format!("transaction {id:?} is not open but {}", transaction.state)));
        }
        let mut table =
            Table::new("transactions", "transactional_id producer_id age_ms partition_count");
        let (age_ms, partitions) = (transaction.age_ms(now_ms()), transaction.partitions.len());
        table.push(row![id, transaction.producer_id, age_ms, partitions]);
        if !self.confirmation.approves(&table, &format!("abort {id:?} and fence its producer"))? {
            return Ok(plan::unapplied(table));
        }
        // The producer may have committed while the question was open.
        let identity = |it: &Transaction| (it.producer_id, it.producer_epoch, it.started_ms);
        let (_, current) = find(session, id)?;
        if current.state != "Ongoing" || identity(&current) != identity(&transaction) {
            return Err(fatal(format!("transaction {id:?} has ended; nothing was changed")));
        }
        // The coordinator returns CONCURRENT_TRANSACTIONS until every marker is written.
        let request = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: transaction.timeout_ms,
            ..Default::default()
        };
        let outcome =
            session.write(Route::Transaction(id), &request, &|it, _| check(it.error_code, &None));
        Ok(plan::applied(table, "aborted", &[outcome]))
    }

    fn hanging(&self, session: &mut Session) -> Result<Report> {
        let partitions = session.select(self.topic.as_deref(), self.partition.as_slice())?;
        let partition = &partitions[0];
        require_all_ids_visible(session)?;
        let find_producer = |session: &mut Session| {
            let open = offsets::logs(session, &partitions)[partition].clone()?.open;
            let found = open.into_iter().find(|it| Some(it.first_offset) == self.start_offset);
            found.ok_or_else(|| {
                fatal(format!("no transaction of {} starts at that offset", label(partition)))
            })
        };
        let (producer, mut listing) = (find_producer(session)?, Report::default());
        let open = transactions::list(session, true, &mut listing)?;
        listing.into_result().map_err(|it| it.context("cannot query every coordinator"))?;
        // A marker in one partition would break the atomicity of a live transaction.
        if let Some(it) = owner(&open, &producer, partition) {
            return Err(fatal(format!(
                "transaction {:?} is not hanging; abort it by its id",
                it.id
            )));
        }
        let mut table = Table::new("partitions", "topic partition start_offset producer_id");
        table.push(row![&*partition.0, partition.1, producer.first_offset, producer.producer_id]);
        if !self.confirmation.approves(&table, "abort this transaction")? {
            return Ok(plan::unapplied(table));
        }
        let request = abort_marker(partition, &find_producer(session)?);
        let outcomes = session.on_leaders(&partitions, &|client, _| {
            let topics = single(client.call(&request)?.markers)?.topics;
            let code = single(single(topics)?.partitions)?.error_code;
            Ok(vec![(partition.clone(), check(code, &None))])
        });
        Ok(plan::applied(table, "aborted", &Vec::from_iter(outcomes.into_values())))
    }
}

fn describe(session: &mut Session, id: &str) -> Result<Report> {
    let (coordinator, transaction) = find(session, id)?;
    let mut report = Report::default();
    for (key, value) in Table::new("", COLUMNS).keys().zip(summary(coordinator, &transaction)) {
        report.field(key, value);
    }
    report.field("start_time_ms", transaction.started_ms);
    let partitions = session.load(&transaction.partitions)?;
    session.accept_partial_results();
    let mut table =
        Table::new("partitions", "topic partition start_offset stable_offset end_offset");
    for ((topic, index), log) in offsets::logs(session, &partitions) {
        let log = report.partial(log);
        let mut open = log.iter().flat_map(|log| &log.open);
        let start =
            open.find(|it| it.producer_id == transaction.producer_id).map(|it| it.first_offset);
        let (stable, end) = log.map(|log| (log.last_stable, log.high_watermark)).unzip();
        table.push(row![&*topic, index, start, stable, end]);
    }
    Ok(report.with(table))
}

fn find(session: &mut Session, id: &str) -> Result<(i32, Transaction)> {
    let found =
        session.inspect(Route::Transaction(id), &|it| cluster_query::describe_transaction(it, id));
    found.map_err(|error| match has_code(&error, ErrorCode::TRANSACTIONAL_ID_NOT_FOUND) {
        true => fatal(format!("transactional id {id:?} does not exist")),
        false => error.context(format!("transactional id {id:?}")),
    })
}

/// ListTransactions silently omits the ids that the principal may not describe, which would make
/// their transactions look hanging.
fn require_all_ids_visible(session: &mut Session) -> Result<()> {
    let transactional_ids = vec!["*".into()];
    let request = DescribeTransactionsRequest { transactional_ids, ..Default::default() };
    session.query(Route::Any, &request, &|response| match check(
        single(response.transaction_states)?.error_code,
        &None,
    ) {
        Err(it) if is_denied(&it) => Err(it.context("cannot describe all transactional ids")),
        _ => Ok(()),
    })
}

fn owner<'a>(
    open: &'a Transactions,
    producer: &OpenProducer,
    partition: &Partition,
) -> Option<&'a Transaction> {
    let (_, transaction) = open.get(&producer.producer_id)?;
    transaction.partitions.binary_search(&partition_id(partition)).is_ok().then_some(transaction)
}

fn summary(coordinator: i32, it: &Transaction) -> Vec<serde_json::Value> {
    let (partitions, epoch) = (it.partitions.len(), it.producer_epoch);
    let is_open = it.state == "Ongoing" || it.state.starts_with("Prepare");
    let age_ms = it.age_ms(now_ms()).filter(|_| is_open);
    row![&*it.id, &*it.state, coordinator, it.producer_id, epoch, age_ms, it.timeout_ms, partitions]
}

fn abort_marker((topic, index): &Partition, producer: &OpenProducer) -> WriteTxnMarkersRequest {
    let (name, partition_indexes) = (topic.clone(), vec![*index]);
    let marker = WritableTxnMarker {
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch as i16,
        transaction_result: false,
        topics: vec![WritableTxnMarkerTopic { name, partition_indexes, ..Default::default() }],
        coordinator_epoch: producer.coordinator_epoch.max(0),
        ..Default::default()
    };
    WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() }
}
