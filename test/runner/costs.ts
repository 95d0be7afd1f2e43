// Describes the time that test files took. Pure.

/** In seconds. */
export interface Cost {
  readonly wall: number;
  /** Of the file's process and all that it started. */
  readonly cpu: number;
  /** The wall time in which clusters were started or destroyed. */
  readonly setUp: number;
}

export function describeCost({ wall, cpu, setUp }: Cost): string {
  const column = (seconds: number) => `${seconds.toFixed().padStart(4)} s`;
  return `${column(wall)} wall ${column(cpu)} CPU ${column(setUp)} set-up`;
}

/** Lists the `count` files with the most CPU time and the `count` with the most wall time, and then the sum of all. */
export function describeCostliest(costs: ReadonlyMap<string, Cost>, count: number): string[] {
  const top = (key: keyof Cost) => [...costs].sort(([, a], [, b]) => b[key] - a[key]).slice(0, count);
  const sum = (key: keyof Cost) => [...costs.values()].reduce((total, cost) => total + cost[key], 0);
  const rows = new Map([...top("cpu"), ...top("wall")]);
  rows.set(`all ${costs.size} files`, { wall: sum("wall"), cpu: sum("cpu"), setUp: sum("setUp") });
  return [...rows].map(([name, cost]) => `${describeCost(cost)}  ${name}`);
}
