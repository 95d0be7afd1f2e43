/** The tasks of each kind of operation that has any. */

import type { Facts, Plan } from "../../../../control/operations/record.js";
import type { AgentConfig } from "../../../../control/types.js";
import { restore } from "../../../../features/restore/tasks/steps.js";
import { majorUpgradeTasks } from "../../../../features/upgrade/tasks/steps.js";
import type { TaskCall } from "../../../operations/node-tasks.js";
import type { StepTasks } from "./context.js";

const tables: { readonly [K in Plan["kind"]]?: StepTasks } = {
  majorUpgrade: majorUpgradeTasks,
  restore,
};

export type StepTaskNews = { readonly progress: string } | { readonly level: "info" | "warning"; readonly log: string };

export async function operationTask(
  call: TaskCall & { readonly config: AgentConfig },
  { signal, progress: tell }: { readonly signal: AbortSignal; readonly progress: (news: StepTaskNews) => void },
): Promise<Facts> {
  const task = tables[call.kind]?.[call.name];
  if (task === undefined && call.name === "undo") return {};
  if (task === undefined) throw new Error(`task "${call.name}" does not exist`);
  const progress = (text: string) => tell({ progress: text });
  return (await task({ ...call, signal, progress, log: (level, log) => tell({ level, log }) })) ?? {};
}
