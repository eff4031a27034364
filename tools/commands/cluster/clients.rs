//! `cluster clients`.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use client::Result;
use client::error::{fatal, is_denied, unavailable};
use client_stats::{ClientGroup, Counter, Dimension, Order, Page, Selection, Summary, Window};
use cluster_query::BROKERS_AT_ONCE;
use serde_json::Value;

use crate::report::{Report, Table, row};
use crate::session::Session;

/// In the order of [`Dimension::NAMED`].
const NAME_COLUMNS: [&str; 3] = ["principal", "client_id", "host"];
const COLUMNS: &str = "requests_per_second top_apis? in_bytes_per_second out_bytes_per_second \
    records_per_batch? new_connections? new_producer_ids? errors? throttled_ms?";
const DETAILS: &str = "software? | example_id requests in_bytes out_bytes records batches \
    cross_rack_bytes unknown_rack_bytes apis error_codes brokers";

type Cell<'a> = &'a dyn Fn(&ClientGroup) -> Value;

#[derive(Debug, Args)]
pub(crate) struct Clients {
    /// Sum the clients that agree in these names, separated by commas.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    #[arg(default_value = "principal,client-id,host", value_parser = one_of(&Dimension::NAMED))]
    by: Vec<Dimension>,
    /// List the highest rates first, or the smallest batches.
    #[arg(long, value_name = "COLUMN", default_value = "requests")]
    #[arg(value_parser = one_of(&Order::NAMED))]
    sort: Order,
    /// Cover between once and twice this time, or all since each broker started.
    #[arg(long, default_value = "1m", value_parser = one_of(&Window::NAMED))]
    window: Window,
    /// Only clients with this text in their principal, client id, host or software, in any case.
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
    /// Only the clients of this broker.
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// The most rows to show.
    #[arg(long, value_name = "ROWS", default_value_t = 50)]
    limit: usize,
}

impl Clients {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let (mut answers, mut errors) = (Vec::new(), Vec::new());
        for (id, result) in self.query(session)? {
            match result {
                Ok(pages) => answers.push((id, pages)),
                Err(error) => errors.push((id, error)),
            }
        }
        let mut report = Report::default();
        if answers.is_empty() {
            if let Some((_, denial)) = errors.iter().find(|it| is_denied(&it.1)) {
                return Err(denial.clone());
            }
            report.fail(fatal("no broker has listed its clients"));
        }
        let mut missing = Table::new("missing", "missing_broker reason");
        errors.iter().for_each(|(id, error)| missing.push(row![*id, error.to_string()]));
        report.exit_status = if missing.is_empty() { 0 } else { 3 };
        report.field("brokers", Vec::from_iter(answers.iter().map(|it| it.0)));
        let filter = self.filter.clone().unwrap_or_default();
        let selection = Selection { by: self.by.clone(), order: self.sort, filter };
        let Summary { span, mut groups } = Summary::new(&selection, answers);
        report.field("window_ms", span.as_millis() as u64);
        report.field("total", groups.len());
        groups.truncate(self.limit);
        Ok(report.with(self.table(&groups)).with(missing))
    }

    /// Has a result for each registered broker.
    fn query(&self, session: &mut Session) -> Result<Vec<(i32, Result<Vec<Page>>)>> {
        session.refresh(Some(&[]))?;
        let registered = cluster_query::registered_brokers(session);
        if let Some(id) = self.broker.filter(|id| !registered.contains_key(id)) {
            return Err(fatal(format!("broker {id} is not registered")));
        }
        let ids = registered.keys().filter(|id| self.broker.is_none_or(|only| only == **id));
        let (live, fenced): (Vec<i32>, _) =
            ids.partition(|id| session.metadata.brokers.contains_key(*id));
        let (timeout, mut results) = (session.query_timeout(), Vec::new());
        for ids in live.chunks(BROKERS_AT_ONCE) {
            let read = |_, it: &mut _| cluster_query::clients(it, self.window, timeout);
            results.extend(session.connections.on_each(ids, &read));
        }
        results.extend(fenced.into_iter().map(|id| (id, Err(unavailable("it is fenced")))));
        Ok(results)
    }

    fn table(&self, groups: &[ClientGroup]) -> Table {
        let mut table = Table::new("clients", "");
        groups.iter().for_each(|_| table.push(Vec::new()));
        let mut add = |columns, cells: &dyn Fn(&ClientGroup) -> Vec<Value>| {
            table.extend(columns, &|index| cells(&groups[index]));
        };
        for (_, name) in Dimension::NAMED.into_iter().filter(|it| self.by.contains(&it.1)) {
            let index = name as usize;
            add(NAME_COLUMNS[index], &|it| row![it.names()[index].unwrap_or("(other)")]);
        }
        add(COLUMNS, &figures);
        // The text has these columns only if they say something.
        let is_used = |counter| groups.iter().any(|it| it.counts[counter] > 0);
        let rate = |counter| move |it: &ClientGroup| Value::from(it.rate(counter).ceil() as u64);
        let (cross, unknown) = (Counter::CrossRackBytes, Counter::UnknownRackBytes);
        let optional: [(_, _, Cell<'_>); 4] = [
            (
                "records_per_second",
                self.sort == Order::Most(Counter::Records),
                &rate(Counter::Records),
            ),
            ("top_error?", is_used(Counter::Errors), &|it| {
                it.errors().first().map(|it| it.0).into()
            }),
            ("cross_rack_bytes_per_second?", is_used(cross), &rate(cross)),
            ("unknown_rack_bytes_per_second?", is_used(unknown), &rate(unknown)),
        ];
        for (column, _, cell) in optional.iter().filter(|it| it.1) {
            add(column, &|it| vec![cell(it)]);
        }
        add(DETAILS, &details);
        for (column, _, cell) in optional.iter().filter(|it| !it.1) {
            add(column, &|it| vec![cell(it)]);
        }
        table.require(match self.sort {
            Order::SmallestBatches => "records_per_batch",
            Order::Most(Counter::Connections) => "new_connections",
            Order::Most(Counter::ProducerIds) => "new_producer_ids",
            Order::Most(Counter::Errors) => "top_error",
            Order::Most(Counter::ThrottledMicros) => "throttled_ms",
            Order::Most(Counter::CrossRackBytes) => "cross_rack_bytes_per_second",
            Order::Most(Counter::UnknownRackBytes) => "unknown_rack_bytes_per_second",
            Order::Most(_) | Order::Name => "requests_per_second",
        });
        if is_used(Counter::Errors) {
            table.require("errors");
        }
        table
    }
}

fn figures(group: &ClientGroup) -> Vec<Value> {
    let rounded = |value: f64| (value * 100.0).round() / 100.0;
    let percent = |count| 100.0 * count as f64 / group.counts[Counter::Requests] as f64;
    let apis = group.apis().into_iter().take(2).filter(|it| percent(it.1) >= 1.0);
    row![
        rounded(group.rate(Counter::Requests)),
        Vec::from_iter(apis.map(|(name, count)| format!("{name}:{:.0}%", percent(count)))),
        group.rate(Counter::BytesIn).ceil() as u64,
        group.rate(Counter::BytesOut).ceil() as u64,
        group.records_per_batch().map(rounded),
        group.counts[Counter::Connections],
        group.counts[Counter::ProducerIds],
        group.counts[Counter::Errors],
        group.throttled_ms(),
    ]
}

fn details(group: &ClientGroup) -> Vec<Value> {
    row![
        Vec::from_iter(group.software.iter().cloned()),
        group.example_id.clone(),
        group.counts[Counter::Requests],
        group.counts[Counter::BytesIn],
        group.counts[Counter::BytesOut],
        group.counts[Counter::Records],
        group.counts[Counter::Batches],
        group.counts[Counter::CrossRackBytes],
        group.counts[Counter::UnknownRackBytes],
        Value::from_iter(group.apis()),
        Value::from_iter(group.errors()),
        Vec::from_iter(group.brokers.iter().copied()),
    ]
}

fn one_of<T: Copy + Send + Sync>(
    named: &'static [(&'static str, T)],
) -> impl TypedValueParser<Value = T> {
    let find = |name: String| named.iter().find(|it| it.0 == name).expect("it is possible").1;
    PossibleValuesParser::new(named.iter().map(|it| it.0)).map(find)
}
