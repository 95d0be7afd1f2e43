/** Contains only the errors that a test has planted. Any other is a bug, and fails the schedule wherever it occurs. */

import { partScope } from "../../../src/agent/adapters/part-scope.js";
import type { AgentHandle } from "../../../src/agent/environment.js";
import { Containment, type PartScope } from "../../../src/agent/runtime/containment.js";
import type { AgentProcess } from "../agent/agent-process.js";
import { PlantedError } from "../agent/planted-error.js";

/** Tracing promises to their parts slows down every schedule, so only a test that plants errors turns it on. */
export const planting = { isOn: false };

const untraced: PartScope = { run: (_part, work) => work() };

export function modelContainment({ clock, world }: AgentProcess, { log }: AgentHandle): Containment {
  const onFailure = (error: unknown) => {
    const isPlanted = error instanceof PlantedError || (error instanceof Error && error.cause instanceof PlantedError);
    if (!isPlanted) world.fail(error);
  };
  return new Containment({ log, clock, scope: planting.isOn ? partScope : untraced, onFailure });
}
