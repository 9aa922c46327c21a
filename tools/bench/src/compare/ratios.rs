//! Prints the summary of a comparison: ratios between the systems.
//!
//! Ratios carry over to other machines better than absolute values do. The *baseline* is a second build of Quorate,
//! from `--baseline`.

use std::cmp::Ordering;

use super::SystemName::{
    self, Etcd, EtcdNode, EtcdPython, Http, Nats, PostgresFunction, PostgresTransaction, Python,
    Quorate, Restate, TypeScript, ZooKeeper,
};
use super::results::{Filter, Medians, Table, round};
use super::{feed, tasks, wholesale};
use crate::name;

/// The other systems, each through its client in Rust.
const PEERS: [SystemName; 4] = [Etcd, ZooKeeper, Nats, Restate];
/// The clients of Quorate besides the one in Rust.
const OTHER_CLIENTS: [SystemName; 3] = [TypeScript, Python, Http];
/// The costs, such as CPU time, are shown for this load: 256 requests in flight.
const BUSY: Filter = ("in-flight", 256);

/// One of the main results, such as the rate of writes with 256 in flight.
///
/// With one request in flight, the figure is the median latency. Otherwise it is the rate.
#[derive(Clone, Copy)]
pub(super) struct Figure {
    pub(super) table: Table,
    /// The name and the value of a column, such as `("in-flight", 256)` or `("accounts", 10)`.
    pub(super) load: Filter,
}

impl Figure {
    /// Returns a figure for each load that was measured.
    fn all(medians: &Medians) -> Vec<Self> {
        let tables = [
            (Table::Writes, "in-flight"),
            (Table::Reads, "in-flight"),
            (Table::Transfers, "accounts"),
            (Table::BankTransfers, "in-flight"),
            (Table::ContendedTransfers, "in-flight"),
        ];
        let mut figures = Vec::new();
        for (table, load_column) in tables {
            for load in medians.loads(table, load_column) {
                figures.push(Self { table, load });
            }
        }
        figures
    }

    /// Returns true if the figure is a latency, for which less is better.
    pub(super) fn is_time(self) -> bool {
        self.load == ("in-flight", 1)
    }

    /// Returns the value that a system has reached, if it was measured. If several results match the load, such as
    /// transfers with different numbers of calls in flight, the one with the highest rate counts.
    pub(super) fn of(self, medians: &Medians, system: SystemName) -> Option<f64> {
        let column = if self.is_time() { "p50-ms" } else { "ops-per-second" };
        medians.get(self.table, self.load, system, column)
    }

    pub(super) fn title(self) -> String {
        let table = self.table.to_string();
        match self.load {
            _ if self.is_time() => format!("time of a single {}", table.trim_end_matches('s')),
            ("in-flight", count) => format!("{table}/s, {count} in flight"),
            (what, count) => format!("{table}/s, {} {what}", with_commas(count)),
        }
    }

    /// Returns `Greater` if `a` is better than `b`: a shorter time, or a higher rate.
    pub(super) fn compare_merit(self, a: f64, b: f64) -> Ordering {
        if self.is_time() { b.total_cmp(&a) } else { a.total_cmp(&b) }
    }

    /// Divides the value of `system` by the best value of `others`. The label of the line names that best system.
    fn against(self, medians: &Medians, system: SystemName, others: &[SystemName]) -> Option<Line> {
        let values = others.iter().filter_map(|other| Some((*other, self.of(medians, *other)?)));
        let (best, best_value) = values.max_by(|(_, a), (_, b)| self.compare_merit(*a, *b))?;
        let text = format!("{}: {} / {}", self.title(), name(system), name(best));
        Some((text, self.of(medians, system)? / best_value))
    }
}

/// Writes 10000 as 10,000.
pub(super) fn with_commas(number: u64) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", with_commas(number / 1000), number % 1000),
    }
}

/// A line of the summary: its label and its number.
pub(super) type Line = (String, f64);

pub(super) fn print(medians: &Medians) {
    for (heading, lines) in sections(medians) {
        if !lines.is_empty() {
            println!("\n{heading}");
        }
        for (text, value) in lines {
            println!("  {text:<80} {:>8}", round(value));
        }
    }
}

/// Returns the heading and the lines of each section of the summary.
fn sections(medians: &Medians) -> [(&'static str, Vec<Line>); 11] {
    let against = |system, others: &[SystemName]| -> Vec<Line> {
        let figures = Figure::all(medians).into_iter();
        figures.filter_map(|figure| figure.against(medians, system, others)).collect()
    };
    let baseline = |system: SystemName| against(system, system.baseline().as_slice());
    [
        (
            "against the Rust client",
            OTHER_CLIENTS.map(|client| against(client, &[Quorate])).concat(),
        ),
        ("against the best peer", against(Quorate, &PEERS)),
        ("against etcd and ZooKeeper", [against(Quorate, &[Etcd]), coordination(medians)].concat()),
        (
            "against etcd in the same language",
            [against(TypeScript, &[EtcdNode]), against(Python, &[EtcdPython])].concat(),
        ),
        ("against PostgreSQL, where above 1 is better", against_postgres(medians)),
        (
            "wholesale, which is not a TPC-C result, and where above 1 is better",
            wholesale::ratios(medians),
        ),
        ("tasks, where above 1 is better", tasks::ratios(medians)),
        ("a feed against JetStream", feed::ratios(medians)),
        ("HTTP against Restate", against(Http, &[Restate])),
        ("against the baseline", [Quorate, TypeScript, Python, Http].map(baseline).concat()),
        ("costs of writes with 256 in flight", costs(medians)),
    ]
}

/// Compares Quorate with PostgreSQL. For a time, PostgreSQL is the numerator, so that more is always better.
///
/// Of these figures, PostgreSQL has only those of `bank`, a part of the benchmark that moves money between accounts.
fn against_postgres(medians: &Medians) -> Vec<Line> {
    let mut lines = Vec::new();
    for system in [TypeScript, Quorate] {
        for postgres in [PostgresFunction, PostgresTransaction] {
            for figure in Figure::all(medians) {
                lines.extend(if figure.is_time() {
                    figure.against(medians, postgres, &[system])
                } else {
                    figure.against(medians, system, &[postgres])
                });
            }
        }
    }
    lines
}

/// Compares sessions with the leases of etcd, and the failover with that of ZooKeeper.
fn coordination(medians: &Medians) -> Vec<Line> {
    let line = |title: &str, table: Table, column: &str, peer: SystemName| -> Option<Line> {
        let ratio = medians.only(table, Quorate, column)? / medians.only(table, peer, column)?;
        Some((format!("{title}: quorate / {}", name(peer)), ratio))
    };
    let sessions = line("sessions or leases/s", Table::Sessions, "ops-per-second", Etcd);
    let failover = line("time from kill -9 to the next write", Table::Failover, "ms", ZooKeeper);
    [sessions, failover].into_iter().flatten().collect()
}

/// Lists the CPU time, memory and threads that writes need under the load [`BUSY`].
fn costs(medians: &Medians) -> Vec<Line> {
    let mut lines = Vec::new();
    for (text, system, column) in [
        ("µs of CPU for each, load with the Rust client", Quorate, "load-cpu-us"),
        ("µs of CPU for each, load with the TypeScript client", TypeScript, "load-cpu-us"),
        ("µs of CPU for each, load with the Python client", Python, "load-cpu-us"),
        ("µs of CPU for each, all nodes", Quorate, "server-cpu-us"),
        ("µs of CPU for each, all nodes, TypeScript", TypeScript, "server-cpu-us"),
        ("µs of CPU for each, all nodes, HTTP", Http, "server-cpu-us"),
        ("MiB of the largest node, HTTP", Http, "memory-mib"),
        ("threads of the largest node, HTTP", Http, "threads"),
    ] {
        let get = |system| medians.get(Table::Writes, BUSY, system, column);
        let Some(value) = get(system) else { continue };
        lines.push((text.to_owned(), value));
        // `load-cpu-us` is the cost of the client that generates the load. Only the costs of the nodes are compared
        // with the baseline.
        let is_of_nodes = column != "load-cpu-us";
        if is_of_nodes && let Some(baseline) = system.baseline().and_then(get) {
            lines.push((format!("  against {baseline} of the baseline"), value / baseline));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::results::{Results, Row};

    #[test]
    #[ignore = "soak"]
    fn best_peer_has_the_shortest_time_or_the_highest_rate_at_its_best_load() {
        let mut results = Results::default();
        let mut add = |system, table, load: &[_], rate, time| {
            let values = vec![("ops-per-second", rate), ("p50-ms", time)];
            results.add(system, Row { table, load: load.to_vec(), values });
        };
        let transfers = |in_flight| [("accounts", 10), ("in-flight", in_flight)];
        for (system, time) in
            [(Quorate, 3.0), (Quorate, 90.0), (Quorate, 1.0), (Etcd, 4.0), (Nats, 2.0)]
        {
            add(system, Table::Writes, &[("in-flight", 1)], 1.0, time);
        }
        add(Quorate, Table::Transfers, &transfers(64), 800.0, 1.0);
        add(Etcd, Table::Transfers, &transfers(5), 400.0, 1.0);
        add(Etcd, Table::Transfers, &transfers(64), 100.0, 1.0);
        add(ZooKeeper, Table::Transfers, &transfers(64), 200.0, 1.0);

        // The second section is "against the best peer". Quorate's median time of 3 is divided by
        // the 2 of NATS, and its rate of 800 by the 400 that etcd has reached at its best load.
        let [_, (_, lines), ..] = sections(&results.medians());
        let expected = [
            ("time of a single write: quorate / nats".to_owned(), 1.5),
            ("transfers/s, 10 accounts: quorate / etcd".to_owned(), 2.0),
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    #[ignore = "soak"]
    fn shorter_time_and_higher_rate_than_postgres_are_both_above_one() {
        let mut results = Results::default();
        for (system, in_flight, rate, time) in [
            (TypeScript, 1, 2000.0, 0.5),
            (PostgresFunction, 1, 1000.0, 1.0),
            (TypeScript, 16, 9000.0, 2.0),
            (PostgresFunction, 16, 3000.0, 5.0),
        ] {
            let load = vec![("in-flight", in_flight)];
            let values = vec![("ops-per-second", rate), ("p50-ms", time)];
            results.add(system, Row { table: Table::BankTransfers, load, values });
        }
        let expected = [
            ("time of a single bank-transfer: postgres-function / typescript".to_owned(), 2.0),
            ("bank-transfers/s, 16 in flight: typescript / postgres-function".to_owned(), 3.0),
        ];
        assert_eq!(against_postgres(&results.medians()), expected);
    }

    #[test]
    #[ignore = "soak"]
    fn sessions_are_compared_with_etcd_and_the_failover_with_zookeeper() {
        let mut results = Results::default();
        for (system, rate, time) in
            [(Quorate, 300.0, 400.0), (Etcd, 200.0, 100.0), (ZooKeeper, 900.0, 800.0)]
        {
            results.add(system, Row::new(Table::Sessions, vec![("ops-per-second", rate)]));
            results.add(system, Row::new(Table::Failover, vec![("ms", time)]));
        }
        let lines = coordination(&results.medians());
        assert_eq!(lines.iter().map(|(_, ratio)| *ratio).collect::<Vec<_>>(), [1.5, 0.5]);
    }
}
