/** Turns options into the result of a schedule. */

import { calmOptions } from "../scenarios/calm.js";
import { lastingFaults } from "../scenarios/liveness/schedule.js";
import { type ScheduleOptions, type ScheduleResult, ScheduleRun } from "./schedule.js";

export function runSchedule(options: ScheduleOptions): ScheduleResult {
  return new ScheduleRun(options).run();
}

/** Runs a schedule of any stack. Only one may run at a time in a thread. */
export async function simulate(options: ScheduleOptions): Promise<ScheduleResult> {
  const scenario = options.stack === "liveness" ? lastingFaults(options.seed, options.nodes) : options.scenario;
  const schedule = new ScheduleRun(
    scenario === undefined ? options : { ...options, ...calmOptions(options, scenario), scenario },
  );
  const { runner } = schedule.world.layer;
  return runner === undefined ? schedule.run() : schedule.runAgents(runner);
}
