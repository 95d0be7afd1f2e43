/** Runs the code of `pg_replica doctor` against a simulated agent. */
import { examine } from "../../../src/agent/commands/examination.js";
import { failoverOutlook, type Outlook } from "../../../src/control/diagnosis/outlook.js";
import { type Finding, unchecked } from "../../../src/control/values/findings.js";
import type { NodeView } from "../../../src/control/view/node-view.js";
import type { AgentProcess } from "../../world/agent/agent-process.js";
import type { Script } from "../script.js";

/** The command's own limit for one request. */
const answerWithinMs = 30_000;

/** Returns null if the agent does not answer. */
export function runDoctor(script: Script, process: AgentProcess): Promise<Outlook | null> {
  return examinedView(script, process).then(failoverOutlook, () => null);
}

export function examinedView(script: Script, process: AgentProcess): Promise<NodeView> {
  const call = <T>(command: string, args = {}) =>
    new Promise<T>((resolve, reject) => {
      process.later(1, command, () =>
        process.agent.command({ kind: "socket" }, command, args).then((result) => resolve(result as T), reject),
      );
      script.world.after(answerWithinMs, "give up", () => reject(new Error("no answer")));
    });
  const check = (node: string) => call<Finding[]>("check", { node }).catch((error: unknown) => [unchecked(error)]);
  return examine(() => call<NodeView>("view"), check);
}
