// A job over time, from the summary in the journal: its throughput, and one row for each miner.

import { barChart } from "./chart.js";
import { element } from "./dom.js";
import { count, countOf, duration, rounded, sum } from "./format.js";
import { addressLink, listing, note, section, table } from "./widgets.js";

const moment = (seconds) => (seconds < 600 ? `${rounded(seconds)} s` : duration(seconds));
// A slow rate keeps two digits, so that it never looks like none.
const perSecond = (rate) => (rate < 1 ? String(Number(rate.toPrecision(2))) : rounded(rate, 2));

export function timeline({ summary, replicas, native }) {
  if (!summary) return null;
  const { done, lanes, step_seconds: step } = summary;
  const span = (index) => `${moment(index * step)} to ${moment((index + 1) * step)}`;
  const points = done.map((units, index) => ({
    label: span(index),
    value: units,
    text: `${countOf(units, "unit")} in ${moment(step)}`,
  }));
  const columns = [
    ["Time since the start", (point) => point.label],
    ["Units done", (point) => count(point.value), "number"],
  ];
  const highest = Math.max(...lanes.flatMap((lane) => lane.results));
  // The time before the first result counts, because the first units ran in it.
  const rate = (numbers) => perSecond(Number(sum(numbers, Number)) / (Math.max(1, done.length) * step));

  function strip({ results, failed }) {
    const bar = (kind) => (units, index) => {
      if (!units) return null;
      const height = Math.max(12, (100 * units) / highest);
      const box = { x: `${(100 * index) / done.length}%`, y: `${100 - height}%`, height: `${height}%` };
      const title = `${span(index)}: ${countOf(results[index], "result")}, ${count(failed[index])} failed`;
      return element("rect", { ...box, width: `${90 / done.length}%`, class: kind }, element("title", {}, title));
    };
    const label = `Results from ${moment(results.findIndex(Boolean) * step)} to ${moment((results.findLastIndex(Boolean) + 1) * step)}`;
    const attributes = { class: "chart strip", role: "img", "aria-label": label };
    return element("svg", attributes, results.map(bar(null)), failed.map(bar("bad")));
  }

  return [
    listing(
      "Timeline",
      lanes,
      {
        key: (lane) => lane.k,
        columns: [
          ["Miner", (lane) => addressLink(lane.miner)],
          [`The job's first ${moment(done.length * step)}`, strip, "wide"],
          ["Results", (lane) => count(sum(lane.results, Number)), "number"],
          ["Failed", (lane) => count(sum(lane.failed, Number)), "number"],
          ["Per second", (lane) => rate(lane.results), "number"],
        ],
      },
      note(
        `A bar shows a miner's ${native ? "results" : "verified results"} in ${moment(step)}. Failures are red.`,
        replicas > 1 && ` Each unit runs on ${count(replicas)} miners, which must agree.`,
      ),
    ),
    section(
      "Throughput",
      barChart("Units done", points, table("Throughput", points, { columns })),
      note(`About ${rate(done)} units per second on average, from the job's start to its latest result.`),
    ),
  ];
}
