//! Tells the age of the oldest open job of a queue.
//!
//! A stored job has no time, but ids count up. So the node notes when it first saw each range of ids. All times are
//! seconds since 1970.

use serde::{Deserialize, Serialize};

/// With more ranges, two neighbours are merged. This makes some jobs look slightly older, and none younger.
const RANGES_MAX: usize = 128;

/// The ranges of ids from the oldest open job on, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Arrivals(Vec<IdRange>);

/// The ids after those of the previous range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct IdRange {
    last_id: u64,
    seen_at: u64,
}

impl Arrivals {
    /// Notes the jobs up to `newest_id`, and forgets those before `oldest_id`.
    pub(super) fn observe(&mut self, oldest_id: u64, newest_id: u64, now: u64) {
        let ranges = &mut self.0;
        match ranges.iter().position(|range| range.last_id >= newest_id) {
            // Nothing is new. The ids may even have gone back, as after a crash or a reinstall of the module.
            Some(last) => {
                ranges.truncate(last + 1);
                ranges[last].last_id = newest_id;
            }
            None => ranges.push(IdRange { last_id: newest_id, seen_at: now }),
        }
        ranges.retain(|range| range.last_id >= oldest_id);
        if ranges.len() > RANGES_MAX {
            self.merge_closest(now);
        }
    }

    pub(super) fn age_of_oldest(&self, now: u64) -> u64 {
        self.0.first().map_or(0, |range| now.saturating_sub(range.seen_at))
    }

    /// Merges the neighbours for which that adds the least error, in proportion to their age.
    fn merge_closest(&mut self, now: u64) {
        let ranges = &mut self.0;
        let error_in_millionths = |first: &usize| {
            let span = ranges[first + 2].seen_at.saturating_sub(ranges[*first].seen_at);
            let age = now.saturating_sub(ranges[first + 2].seen_at);
            span.saturating_mul(1_000_000) / (age + 1)
        };
        if let Some(first) = (0..ranges.len() - 2).min_by_key(error_in_millionths) {
            ranges[first].last_id = ranges.remove(first + 1).last_id;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_is_that_of_the_oldest_open_job() {
        let mut arrivals = Arrivals::default();
        arrivals.observe(1, 10, 100);
        arrivals.observe(1, 20, 200);
        arrivals.observe(10, 20, 300);
        assert_eq!(arrivals.age_of_oldest(300), 200);
        arrivals.observe(11, 20, 400);
        assert_eq!(arrivals.age_of_oldest(400), 200);
    }

    #[test]
    fn ids_that_are_given_out_again_are_new() {
        let mut arrivals = Arrivals::default();
        arrivals.observe(1, 1000, 100);
        arrivals.observe(1, 2, 200);
        arrivals.observe(3, 5, 300);
        assert_eq!(arrivals.age_of_oldest(310), 10);
    }

    #[test]
    fn long_backlog_keeps_few_ranges_and_no_job_looks_younger() {
        // One job arrives every five seconds for a day, and none ends.
        const JOBS: u64 = 17_280;
        let mut arrivals = Arrivals::default();
        (1..=JOBS).for_each(|id| arrivals.observe(1, id, 5 * id));
        assert_eq!(arrivals.0.len(), RANGES_MAX);
        let now = 5 * JOBS;
        for id in 1..=JOBS {
            arrivals.observe(id, JOBS, now);
            let age = now - 5 * id;
            let shown = arrivals.age_of_oldest(now);
            assert!((age..=age + age / 5).contains(&shown), "{shown} for {age}");
        }
    }
}
