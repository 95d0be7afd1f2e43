// What a lasting fault is given, and what it returns.
import type { DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import type { Accident, Scene } from "../accidents.js";
import type { Lab } from "../stage.js";

export interface Hit extends Scene {
  readonly lab: Lab;
  /** The primary, if the fault affects the whole cluster. */
  readonly node: DemoNode;
}

export interface Lasting extends Accident {
  /** Present if the fault shows only as a lack of progress, which takes time to notice. */
  readonly stall?: Stall;
}

export interface Stall {
  readonly node: string;
  /** True if the cluster has replaced the frozen process. */
  readonly isOver: () => boolean;
}

export type LastingFault = (hit: Hit) => Promise<Lasting>;
