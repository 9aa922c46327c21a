// Parses the Prometheus text that a node serves at `/metrics`, and computes rates and quantiles.

/** @typedef {{ name: string, labels: Record<string, string>, value: number }} Series */
/** @typedef {Map<string, Series>} Metrics By name and labels. */

/**
 * @param {string} text
 * @returns {Metrics}
 */
export function parse(text) {
  const metrics = new Map();
  // A line is `name{label="a"} value`. `id` is all before the value, and `inner` is the text between the braces.
  for (const [, id, name, inner, value] of text.matchAll(/^((\w+)(?:\{(.*)\})?) (\S+)$/gm)) {
    const pairs = [...(inner ?? "").matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g)];
    const labels = pairs.map(([, label, text]) => [label, text.replace(/\\(["\\])/g, "$1")]);
    metrics.set(id, { name, labels: Object.fromEntries(labels), value: Number(value) });
  }
  return metrics;
}

/**
 * Returns the growth of each counter per second. A counter that `before` lacks was 0: a counter with labels
 * appears only with its first event.
 * @param {Metrics} now
 * @param {Metrics} before Of the same process.
 * @param {number} seconds
 * @returns {Series[]}
 */
export const rates = (now, before, seconds) =>
  [...now].map(([id, series]) => ({
    ...series,
    value: Math.max(series.value - (before.get(id)?.value ?? 0), 0) / seconds,
  }));

/** @typedef {(labels: Record<string, string>) => boolean} Filter */

/**
 * Adds up the series of a metric. Returns null if there are none.
 * @param {Iterable<Series>} all
 * @param {string} name
 * @param {Filter} filter
 */
export function sum(all, name, filter = () => true) {
  const chosen = [...all].filter((series) => series.name === name && filter(series.labels));
  return chosen.length === 0 ? null : chosen.reduce((total, series) => total + series.value, 0);
}

/**
 * Estimates the milliseconds below which a share of the events stayed. Returns null without events.
 * @param {number} share From 0 to 1, such as 0.99.
 * @param {Series[]} all
 * @param {string} name A histogram of seconds.
 * @param {Filter} filter
 */
export function quantile(share, all, name, filter = () => true) {
  /** @type {Map<number, number>} For each limit in milliseconds, the number of events that took at most so long. */
  const buckets = new Map();
  for (const { name: seriesName, labels, value } of all) {
    if (seriesName !== `${name}_bucket` || !filter(labels)) continue;
    const limit = labels.le === "+Inf" ? Infinity : 1000 * Number(labels.le);
    buckets.set(limit, (buckets.get(limit) ?? 0) + value);
  }
  const rank = share * (buckets.get(Infinity) ?? 0);
  if (rank === 0) return null;
  // The buckets are cumulative. Interpolate in the first one that reaches `rank`, as Prometheus does.
  let previousLimit = 0;
  let previousEvents = 0;
  for (const [limit, events] of [...buckets].sort(([a], [b]) => a - b)) {
    if (limit === Infinity) break;
    if (events >= rank) {
      const width = limit - previousLimit;
      return previousLimit + (width * (rank - previousEvents)) / (events - previousEvents);
    }
    previousLimit = limit;
    previousEvents = events;
  }
  // `rank` is in the bucket without a limit, so the highest finite limit is the best estimate.
  return previousLimit;
}
