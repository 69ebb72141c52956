// A bar chart in SVG. Its coordinates are percentages, so the labels keep their size at any width.

import { element } from "./dom.js";

const TOP = 14;
const BASE = 86;

/** Draw points of the form {label, value, text}. `table` holds the same numbers for screen readers. */
export function barChart(title, points, table) {
  const highest = points.reduce((best, point) => (point.value > best.value ? point : best));
  const step = 100 / points.length;
  const rule = (y) => element("line", { x1: 0, x2: "100%", y1: `${y}%`, y2: `${y}%` });
  const label = (x, y, text) => element("text", { x: `${x}%`, y: `${y}%`, "text-anchor": x ? "end" : "start" }, text);
  const bars = points.map((point, index) => {
    const height = point.value && Math.max(1, ((BASE - TOP) * point.value) / highest.value);
    const corner = { x: `${(index + 0.15) * step}%`, y: `${BASE - height}%` };
    return element(
      "rect",
      { ...corner, width: `${0.7 * step}%`, height: `${height}%`, rx: 2 },
      element("title", {}, `${point.label}: ${point.text}`),
    );
  });
  return [
    element(
      "svg",
      { class: "chart", role: "img", "aria-label": `${title}. The highest value is ${highest.text}.` },
      [TOP, (TOP + BASE) / 2, BASE].map(rule),
      bars,
      label(0, TOP - 4, highest.text),
      label(0, 98, points[0].label),
      label(100, 98, points.at(-1).label),
    ),
    element("details", {}, element("summary", {}, "Show as a table"), table),
  ];
}
