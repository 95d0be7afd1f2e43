/** Runs a task of an operation. */

import type { AgentConfig } from "../../../control/config/agent-config.js";
import type { Facts } from "../../../control/state/operations/record.js";
import type { TaskCall } from "../../environment.js";
import { loadFeatureTasks } from "./features.js";

export type StepTaskNews = { readonly progress: string } | { readonly level: "info" | "warning"; readonly log: string };

export async function operationTask(
  call: TaskCall & { readonly config: AgentConfig },
  { signal, progress: tell }: { readonly signal: AbortSignal; readonly progress: (news: StepTaskNews) => void },
): Promise<Facts> {
  const [task] = (await loadFeatureTasks()).flatMap(({ stepTasks }) => stepTasks?.[call.kind]?.[call.name] ?? []);
  if (task === undefined && call.name === "undo") return {};
  if (task === undefined) throw new Error(`task "${call.name}" does not exist`);
  const progress = (text: string) => tell({ progress: text });
  return (await task({ ...call, signal, progress, log: (level, log) => tell({ level, log }) })) ?? {};
}
