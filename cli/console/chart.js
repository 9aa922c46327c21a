// A line chart over time, with axes, a legend, and the times of trouble behind it.

/** @import { Sample } from "./recorder.js" */
import { create, createSvg, soft } from "./elements.js";
import { amount, timeOfDay } from "./format.js";

const [WIDTH, HEIGHT] = [360, 132];
const PLOT = { left: 46, right: 354, top: 8, bottom: 110 };
const SPAN_MS_MIN = 60_000;
/** Samples that are further apart are not joined, because nobody has measured between them. */
const GAP_MS = 15_000;
const COLOURS = 5;
/** A path around a point that has no neighbour. */
const DOT = "m-.8 0a.8 .8 0 0 0 1.6 0a.8 .8 0 0 0-1.6 0";

/**
 * @typedef {object} Pointer The time at which the user points, in any chart.
 * @property {number | null} time
 * @property {(time: number | null) => void} move
 */

/**
 * @param {{ name: string, title: string, unit: string }} chart `name` selects the values of a sample.
 * @param {Sample[]} samples
 * @param {Pointer} pointer
 */
export function chart({ name, title, unit }, samples, pointer) {
  const end = Date.now();
  const start = Math.min(samples.at(0)?.time ?? end, end - SPAN_MS_MIN);
  const lines = [...new Set(samples.flatMap((sample) => Object.keys(sample.charts[name])))];
  const values = samples.flatMap((sample) => Object.values(sample.charts[name]));
  const top = axisEnd(Math.max(2, ...values.map((value) => value ?? 0)));
  /** @param {number} time */
  const x = (time) => round(PLOT.left + ((time - start) / (end - start)) * (PLOT.right - PLOT.left));
  /** @param {number} value */
  const y = (value) => round(PLOT.bottom - (value / top) * (PLOT.bottom - PLOT.top));

  const valueAxis = [0, top / 2, top].flatMap((value) => [
    createSvg("path", { class: "grid", d: `M${PLOT.left} ${y(value)}H${PLOT.right}` }),
    createSvg("text", { x: PLOT.left - 6, y: y(value) + 4, "text-anchor": "end" }, amount(value)),
  ]);
  const timeAxis = ticks(start, end)
    .filter(({ time }) => x(time) < WIDTH - 26)
    .flatMap(({ time, label }) => [
      createSvg("path", { class: "grid", d: `M${x(time)} ${PLOT.bottom}v4` }),
      createSvg("text", { x: x(time), y: HEIGHT - 5, "text-anchor": "middle" }, label),
    ]);
  const bands = ["warning", "bad", "unknown"].map((tone) => {
    const parts = samples.map((sample, index) => {
      const until = Math.min(samples[index + 1]?.time ?? end, sample.time + GAP_MS);
      return sample.tone === tone
        ? `M${x(sample.time)} ${PLOT.top}H${x(until)}V${PLOT.bottom}H${x(sample.time)}z`
        : "";
    });
    return createSvg("path", { class: `band ${tone}`, d: parts.join("") });
  });
  const paths = lines.map((line, number) => {
    /** @param {number} index */
    const isJoined = (index) => {
      const pair = [samples[index - 1], samples[index]];
      const hasValues = pair.every((sample) => typeof sample?.charts[name][line] === "number");
      return hasValues && pair[1].time - pair[0].time < GAP_MS;
    };
    const parts = samples.map(({ time, charts }, index) => {
      const value = charts[name][line] ?? null;
      if (value === null) return "";
      const point = `${isJoined(index) ? "L" : "M"}${x(time)} ${y(value)}`;
      return isJoined(index) || isJoined(index + 1) ? point : point + DOT;
    });
    return createSvg("path", { class: `line colour-${number % COLOURS}`, d: parts.join("") });
  });

  const at = pointer.time ?? end;
  const shown = samples.findLast(({ time }) => time <= at && at - time < GAP_MS);
  const cursor =
    pointer.time !== null &&
    shown &&
    createSvg("path", { class: "cursor", d: `M${x(shown.time)} ${PLOT.top}V${PLOT.bottom}` });
  const legend = lines.map((line, number) => {
    const value = shown?.charts[name][line] ?? null;
    const text = create("b", {}, value === null ? "–" : amount(value));
    return create("span", { class: `key colour-${number % COLOURS}` }, `${line} `, text);
  });
  /** @param {PointerEvent & { currentTarget: Element }} event */
  const onpointermove = ({ currentTarget, clientX }) => {
    const { left, width } = currentTarget.getBoundingClientRect();
    const share = (((clientX - left) / width) * WIDTH - PLOT.left) / (PLOT.right - PLOT.left);
    pointer.move(start + share * (end - start));
  };
  const picture = {
    viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
    onpointermove,
    onpointerleave: () => pointer.move(null),
  };
  return create(
    "figure",
    { class: "panel chart", "aria-label": title },
    create("figcaption", {}, `${title} `, soft(unit, cursor && shown && `, at ${timeOfDay(shown.time)}`)),
    createSvg("svg", picture, bands, valueAxis, timeAxis, paths, cursor),
    create("p", { class: "legend" }, legend),
  );
}

/** @param {number} number */
const round = (number) => Math.round(number * 10) / 10;

/**
 * Returns a round number that is at least `highest`, and whose half is round, too.
 * @param {number} highest
 */
function axisEnd(highest) {
  const power = 10 ** Math.floor(Math.log10(highest));
  return power * ([1, 2, 4, 6, 8].find((factor) => factor * power >= highest) ?? 10);
}

/**
 * Returns at most four round times.
 * @param {number} start
 * @param {number} end
 */
function ticks(start, end) {
  const step = 1000 * ([20, 30, 60, 120, 300].find((seconds) => end - start <= 4000 * seconds) ?? 600);
  const times = [0, 1, 2, 3].map((index) => (Math.ceil(start / step) + index) * step);
  const length = step < 60_000 ? 8 : 5;
  return times
    .filter((time) => time <= end)
    .map((time) => ({ time, label: timeOfDay(time).slice(0, length) }));
}
