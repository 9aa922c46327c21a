//! Metrics of the process, with the names that all client libraries of Prometheus use.

use std::{fmt, fs};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use rustix::process::{Resource, getrlimit};

/// Unit of the times in `/proc` (`USER_HZ`), on x86-64 and AArch64.
const TICKS_PER_SECOND: f64 = 100.0;

/// Reads `/proc` at each scrape. Leaves out the values that it cannot read.
#[derive(Debug)]
pub(crate) struct ProcessCollector;

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let (stat, status) = (read("/proc/self/stat"), read("/proc/self/status"));
        // Fields are numbered as in proc_pid_stat(5). The second is a name, which may have spaces.
        let field = |number: usize| -> Option<f64> {
            stat.rsplit_once(") ")?.1.split(' ').nth(number - 3)?.parse().ok()
        };
        if let (Some(user), Some(system)) = (field(14), field(15)) {
            let seconds = ConstCounter::new((user + system) / TICKS_PER_SECOND);
            write(&mut encoder, "process_cpu_seconds", "CPU time of the process", &seconds)?;
        }
        let boot = number_after(&read("/proc/stat"), "btime");
        let start = boot.zip(field(22)).map(|(boot, ticks)| boot + ticks / TICKS_PER_SECOND);
        let resident = number_after(&status, "VmRSS:").map(|kibibytes| kibibytes * 1024.0);
        let open = fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as f64);
        let open_max = getrlimit(Resource::Nofile).current.map(|limit| limit as f64);
        for (name, help, value) in [
            ("process_start_time_seconds", "Start of the process, since the Unix epoch", start),
            ("process_resident_memory_bytes", "Resident memory", resident),
            ("process_threads", "Threads", field(20)),
            ("process_open_fds", "Open file descriptors", open),
            ("process_max_fds", "Limit of open file descriptors", open_max),
        ] {
            if let Some(value) = value {
                write(&mut encoder, name, help, &ConstGauge::new(value))?;
            }
        }
        Ok(())
    }
}

fn write(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    metric: &impl EncodeMetric,
) -> fmt::Result {
    metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
}

/// Returns the first number of the line that begins with `name`.
fn number_after(text: &str, name: &str) -> Option<f64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}
