/** The tasks of a major upgrade. */
import type { TaskContext } from "../../../agent/adapters/tasks/features.js";
import { checkUpgrade } from "./check.js";
import { majorUpgradeTasks } from "./steps.js";
import type { CheckRequest } from "./types.js";

export const tasks = {
  checkUpgrade: (request: CheckRequest, { signal }: TaskContext) => checkUpgrade(request, signal),
};
export const stepTasks = { majorUpgrade: majorUpgradeTasks };

type OwnTasks = typeof tasks;

declare module "../../../agent/adapters/tasks/table.js" {
  interface Tasks extends OwnTasks {}
}
