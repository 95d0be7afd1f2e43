/** Two servers that are measured in turns: a machine whose speed drifts is the same machine for both runs of a pair. */
import { setTimeout as delay } from "node:timers/promises";
import type { Pair, Slice } from "./overhead-result.js";

export interface Contender<Kind> {
  run(kind: Kind, seconds: number): Promise<Slice>;
}

export interface ManagedContender<Kind> extends Contender<Kind> {
  /** Its agents stand still while the other one is measured. */
  pause(): void;
  resume(): void;
}

export interface Turns<Kind> {
  readonly kinds: readonly Kind[];
  readonly pairs: number;
  readonly seconds: number;
  /** Before each run of either side, with the agents running. */
  readonly restMs: number;
}

/** Adds to `measured`; a first pair of each kind warms both up and does not count. */
export async function takeTurns<Kind>(
  turns: Turns<Kind>,
  stock: Contender<Kind>,
  managed: ManagedContender<Kind>,
  measured: Map<Kind, Pair[]>,
): Promise<void> {
  const { kinds, pairs } = turns;
  for (const kind of kinds) await runPair(kind, turns, stock, managed, false);
  for (let pair = 0; pair < pairs; pair++) {
    // Who is first takes turns: what a run leaves behind favours nobody.
    for (const kind of kinds) {
      const made = await runPair(kind, turns, stock, managed, pair % 2 === 1);
      measured.set(kind, [...(measured.get(kind) ?? []), made]);
    }
  }
}

async function runPair<Kind>(
  kind: Kind,
  { seconds, restMs }: Turns<Kind>,
  stock: Contender<Kind>,
  managed: ManagedContender<Kind>,
  managedFirst: boolean,
): Promise<Pair> {
  const runManaged = () => delay(restMs).then(() => managed.run(kind, seconds));
  const runStock = async () => {
    await delay(restMs);
    managed.pause();
    try {
      return await stock.run(kind, seconds);
    } finally {
      managed.resume();
    }
  };
  const first = managedFirst ? await runManaged() : null;
  const ofStock = await runStock();
  return { stock: ofStock, managed: first ?? (await runManaged()) };
}
