/** Small plots as SVG, readable on a light and on a dark page. */

export interface Dots {
  readonly label: string;
  readonly values: readonly number[];
  readonly median: number;
  /** Where the median lies with 95 %. */
  readonly interval: readonly [number, number];
}

export interface Bar {
  readonly label: string;
  readonly value: number;
  /** What is written behind it. */
  readonly text: string;
}

interface Scale {
  readonly from: number;
  readonly to: number;
  readonly step: number;
}

const width = 720;
const labelWidth = 250;
const rowHeight = 30;
const top = 34;
const right = 90;

const style = `<style>
text { font: 13px system-ui, sans-serif; fill: #1f2328 }
.small { font-size: 11px; fill: #59636e }
.grid { stroke: #d1d9e0 }
.dot { fill: #0969da; fill-opacity: .35 } .bar { fill: #0969da } .median { stroke: #0969da; stroke-width: 3 }
@media (prefers-color-scheme: dark) {
text { fill: #e6edf3 } .small { fill: #9198a1 } .grid { stroke: #3d444d }
.dot, .bar { fill: #4493f8 } .median { stroke: #4493f8 }
}
</style>`;

/** One row a series: every value as a dot, the interval as a line, the median as a stroke. */
export function dotPlot(title: string, rows: readonly Dots[]): string {
  const scale = scaleOf([1, ...rows.flatMap(({ values }) => values)]);
  const x = place(scale);
  const marks = rows.map(({ values, median, interval }, index) => {
    const y = middle(index);
    const dots = values.map((value) => `<circle class="dot" cx="${x(value)}" cy="${y}" r="3"/>`).join("");
    const line = `<line class="median" x1="${x(interval[0])}" x2="${x(interval[1])}" y1="${y}" y2="${y}"/>`;
    const stroke = `<line class="median" x1="${x(median)}" x2="${x(median)}" y1="${y - 9}" y2="${y + 9}"/>`;
    return `${dots}${line}${stroke}<text x="${width - right + 8}" y="${y + 4}">${escaped(median.toFixed(3))}</text>`;
  });
  return frame(title, rows, scale, marks);
}

/** From 0 on. */
export function barPlot(title: string, bars: readonly Bar[]): string {
  const scale = scaleOf([0, ...bars.map(({ value }) => value)]);
  const x = place(scale);
  const marks = bars.map(({ value, text }, index) => {
    const y = middle(index);
    const length = Math.max(1, x(value) - x(0));
    return (
      `<rect class="bar" x="${x(0)}" y="${y - 8}" width="${length.toFixed(1)}" height="16" rx="2"/>` +
      `<text x="${x(value) + 6}" y="${y + 4}">${escaped(text)}</text>`
    );
  });
  return frame(title, bars, scale, marks);
}

function frame(
  title: string,
  rows: ReadonlyArray<{ readonly label: string }>,
  scale: Scale,
  marks: readonly string[],
): string {
  const x = place(scale);
  const bottom = top + rows.length * rowHeight;
  const digits = Math.max(0, -Math.floor(Math.log10(scale.step)));
  const grid = ticks(scale).map(
    (tick) =>
      `<line class="grid" x1="${x(tick)}" x2="${x(tick)}" y1="${top}" y2="${bottom}"/>` +
      `<text class="small" x="${x(tick)}" y="${bottom + 15}" text-anchor="middle">${tick.toFixed(digits)}</text>`,
  );
  const labels = rows.map(
    ({ label }, index) =>
      `<text x="${labelWidth - 10}" y="${middle(index) + 4}" text-anchor="end">${escaped(label)}</text>`,
  );
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${width} ${bottom + 24}" role="img" aria-label="${escaped(title)}">`,
    style,
    `<title>${escaped(title)}</title>`,
    ...grid,
    ...labels,
    ...marks,
    "</svg>",
    "",
  ].join("\n");
}

function middle(row: number): number {
  return top + row * rowHeight + rowHeight / 2;
}

function place({ from, to }: Scale): (value: number) => number {
  const space = width - right - labelWidth;
  return (value) => Number((labelWidth + ((value - from) / (to - from)) * space).toFixed(1));
}

/** Round numbers around all values, with four to ten steps. */
export function scaleOf(values: readonly number[]): Scale {
  const [least, most] = [Math.min(...values), Math.max(...values)];
  const span = most - least || Math.abs(most) || 1;
  const power = 10 ** Math.floor(Math.log10(span / 4));
  const step = [5, 2, 1].map((factor) => factor * power).find((one) => span / one >= 4) ?? power;
  return { from: Math.floor(least / step) * step, to: Math.ceil(most / step) * step, step };
}

function ticks({ from, to, step }: Scale): number[] {
  return Array.from({ length: Math.round((to - from) / step) + 1 }, (_, index) => from + index * step);
}

function escaped(text: string): string {
  return text.replaceAll("&", "&amp;").replaceAll("<", "&lt;").replaceAll('"', "&quot;");
}
