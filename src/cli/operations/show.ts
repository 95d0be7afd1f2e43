/** `operation list` and `operation show`. */
import { isActive } from "../../control/operations/progress.js";
import type { Operation } from "../../control/state/operations/record.js";
import type { NodeView } from "../../control/view/node-view.js";
import { type OperationBody, operationBody } from "../../http/operation-body.js";
import { findAgent, readView, type TargetOptions } from "../client/agent-client.js";
import { CliError } from "../errors.js";
import { formatted, parseFormat, prettyTable, printable } from "../output/formats.js";
import type { Terminal } from "../output/terminal.js";
import { follow } from "./follow.js";
import { progressPrinter, requireSuccess } from "./progress.js";

export interface ShowFlags extends TargetOptions {
  readonly format?: string;
  readonly wait?: boolean;
}

const columns = [
  { key: "id", title: "ID", right: true },
  { key: "kind", title: "Kind" },
  { key: "status", title: "Status" },
  { key: "step", title: "Step" },
  { key: "requested_by", title: "Requested by" },
  { key: "started_at", title: "Started" },
];

export async function runList(flags: ShowFlags, terminal: Terminal): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  const bodies = ((await readView(await findAgent(flags))).operations ?? []).map(operationBody);
  const rows = bodies.map(({ id, kind, status, current_step, steps, requested_by, started_at }) => {
    const step = `${current_step ?? steps.length}/${steps.length}`;
    return { id, kind, status, step, requested_by, started_at };
  });
  const pretty = () =>
    rows.length === 0 ? "no operation has been started" : prettyTable("", { columns, rows }, (_, text) => text);
  terminal.print(formatted(format, bodies, [columns.map(({ key }) => key), rows], pretty));
}

/** @throws CliError with `wait`, unless the operation succeeds */
export async function runShow(id: number | undefined, flags: ShowFlags, terminal: Terminal): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  const agent = await findAgent(flags);
  let operation = operationIn(await readView(agent), id);
  if (flags.wait === true && isActive(operation)) {
    // The record follows on standard output.
    const onRecord = progressPrinter({ ...terminal, print: (text) => terminal.note(text) });
    operation = await follow(agent, operation.id, operation.plan.timeoutMs, terminal, onRecord);
  }
  const body = operationBody(operation);
  const rows = body.steps.map(({ status, node, description }, at) => ({ step: at + 1, status, node, description }));
  terminal.print(formatted(format, body, [["step", "status", "node", "description"], rows], () => prettyRecord(body)));
  if (flags.wait === true) requireSuccess(operation);
}

/** @param id undefined for the newest */
export function operationIn({ operations = [] }: NodeView, id: number | undefined): Operation {
  const found = operations.findLast((operation) => id === undefined || operation.id === id);
  if (found !== undefined) return found;
  const message = id === undefined ? "no operation has been started" : `there is no operation ${id}`;
  throw new CliError("no-operation", message, "See pg_replica operation list.");
}

function prettyRecord({ summary, requested_by, started_at, steps, error }: OperationBody): string {
  return [
    summary,
    `requested by ${requested_by} at ${started_at}`,
    "",
    ...steps.flatMap(({ status, description, warnings }, at) => [
      `${String(at + 1).padStart(3)}  ${status.padEnd(9)}  ${description}`,
      ...warnings.map((warning) => `${" ".repeat(16)}warning: ${warning}`),
    ]),
    ...(error?.hint ? ["", `hint: ${error.hint}`] : []),
  ]
    .map(printable)
    .join("\n");
}
