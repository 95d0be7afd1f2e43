/** The tasks of a restore. */
import { planClusterRestore, restore } from "./steps.js";

export const tasks = { planClusterRestore };
export const stepTasks = { restore };

type OwnTasks = typeof tasks;

declare module "../../../agent/adapters/tasks/table.js" {
  interface Tasks extends OwnTasks {}
}
