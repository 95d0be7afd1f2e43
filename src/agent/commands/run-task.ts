/** The command by which a step of an operation has a task run on a node (docs/internals/operations.md). */
import * as v from "valibot";
import { command } from "../requests/command.js";
import { nodeArg, outline, stepArg } from "../requests/schemas.js";
import type { NodeTasks, TaskStatus } from "../steps/node-tasks.js";

export const runTask = command({
  args: v.object({
    node: nodeArg,
    step: stepArg.wrapped,
    name: v.string(),
    input: v.record(v.string(), v.unknown()),
    isRollback: v.boolean(),
  }),
  result: outline<TaskStatus>(v.object({})),
  permission: "admin",
  runsOn: "namedNode",
  protocol: 3,
  run: (_context, request, { tasks }: { readonly tasks: Pick<NodeTasks, "request"> }) => tasks.request(request),
});
