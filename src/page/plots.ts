/** Lag and lease over the last minutes. */
import uPlot from "uplot";
import type { PageState } from "../http/page-model.js";
import { byId, setText } from "./dom.js";
import { bytesText, clockText, secondsText, zoneText } from "./layout.js";

const keptSeconds = 300;
const height = 190;

type Point = number | null;

/** Plots one value per name. Names can appear and disappear. */
class Plot {
  readonly #parent: HTMLElement;
  readonly #format: (value: number) => string;
  readonly #minTop: number;
  readonly #times: number[] = [];
  readonly #values = new Map<string, Point[]>();
  #plot: uPlot | null = null;
  #names = "";

  constructor(parent: HTMLElement, format: (value: number) => string, minTop: number) {
    this.#parent = parent;
    this.#format = format;
    this.#minTop = minTop;
    new ResizeObserver(() => this.#plot?.setSize({ width: Math.max(200, this.#parent.clientWidth), height })).observe(
      parent,
    );
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.#make());
  }

  add(atMs: number, values: ReadonlyMap<string, Point>): void {
    const at = atMs / 1000;
    if (at <= (this.#times.at(-1) ?? 0)) return;
    for (const name of values.keys()) {
      if (!this.#values.has(name))
        this.#values.set(
          name,
          this.#times.map(() => null),
        );
    }
    this.#times.push(at);
    for (const [name, points] of this.#values) points.push(values.get(name) ?? null);
    const old = this.#times.findIndex((time) => time >= at - keptSeconds);
    if (old > 0) {
      this.#times.splice(0, old);
      for (const points of this.#values.values()) points.splice(0, old);
    }
    const names = [...this.#values.keys()].join("\n");
    if (this.#plot === null || names !== this.#names) {
      this.#names = names;
      this.#make();
    } else this.#plot.setData(this.#data());
  }

  /** Ends the curves, so that no line is drawn across a time without reports. */
  interrupt(): void {
    const at = this.#times.at(-1);
    const isDrawn = [...this.#values.values()].some((points) => points.at(-1) !== null);
    if (at !== undefined && isDrawn) this.add(at * 1000 + 1, new Map());
  }

  #data(): uPlot.AlignedData {
    return [this.#times, ...this.#values.values()] as uPlot.AlignedData;
  }

  #make(): void {
    if (this.#values.size === 0) return;
    this.#plot?.destroy();
    const style = getComputedStyle(document.documentElement);
    const color = (name: string) => style.getPropertyValue(name).trim();
    const axis = { stroke: color("--muted"), grid: { stroke: color("--grid"), width: 1 }, ticks: { show: false } };
    const format = this.#format;
    this.#plot = new uPlot(
      {
        width: Math.max(200, this.#parent.clientWidth),
        height,
        cursor: { y: false },
        legend: { live: false },
        scales: {
          // Show at least a minute, because a shorter range would jump around.
          x: { range: (_plot, low, top) => [Math.min(low, top - 60), top] },
          y: { range: (_plot, _low, top) => [0, Math.max(this.#minTop, (top ?? 0) * 1.1)] },
        },
        axes: [
          {
            ...axis,
            label: zoneText(Date.now()),
            size: 28,
            labelSize: 16,
            labelFont: "12px system-ui, sans-serif",
            space: 72,
            values: (_plot, ticks) => ticks.map((seconds) => clockText(seconds * 1000)),
          },
          { ...axis, size: 76, values: (_plot, ticks) => ticks.map((tick) => format(tick)) },
        ],
        series: [
          {},
          ...[...this.#values.keys()].map((name, index) => ({
            label: name,
            stroke: color(`--s${(index % 6) + 1}`),
            width: 2,
            points: { show: false },
            value: (_plot: uPlot, value: number | null) => (value === null ? "none" : format(value)),
          })),
        ],
      },
      this.#data(),
      this.#parent,
    );
  }
}

export class Plots {
  readonly #lagParent = byId("lag-plot");
  readonly #leaseParent = byId("lease-plot");
  readonly #lagNow = byId("lag-now");
  readonly #leaseNow = byId("lease-now");
  readonly #lag = new Plot(this.#lagParent, (value) => bytesText(value), 1024);
  readonly #lease = new Plot(this.#leaseParent, (value) => secondsText(value), 1000);

  show(state: PageState): void {
    const lags = state.members
      .filter((member) => member.role !== "primary" && member.role !== "witness")
      .map((member) => [member.name, member.state === "unreachable" ? null : member.lagBytes] as const);
    this.#lag.add(state.atMs, new Map(lags));
    this.#lease.add(state.atMs, new Map([["lease", state.leaseRemainingMs]]));
    label(
      this.#lagParent,
      this.#lagNow,
      "Replication lag, now",
      lags.map(([name, lag]) => `${name} ${lag === null ? "unknown" : bytesText(lag)}`).join(", "),
    );
    label(this.#leaseParent, this.#leaseNow, "Lease time left, now", secondsText(state.leaseRemainingMs));
  }

  lost(): void {
    this.#lag.interrupt();
    this.#lease.interrupt();
    label(this.#lagParent, this.#lagNow, "Replication lag, now", "unknown");
    label(this.#leaseParent, this.#leaseNow, "Lease time left, now", "unknown");
  }
}

function label(target: Element, now: Element, what: string, value: string): void {
  target.setAttribute("aria-label", `${what}: ${value}. The curve shows the last five minutes.`);
  setText(now, value);
}
