/** Prints the progress of an operation from successive versions of its record. */
import { describeStatus, describeStep, isActive, operationName } from "../../control/operations/progress.js";
import type { Operation, StepReport } from "../../control/operations/record.js";
import { CliError, exitCodes } from "../errors.js";
import { printable } from "../output/formats.js";
import type { Terminal } from "../output/terminal.js";
import { cliErrorOf } from "./errors.js";

export function printReport({ messages, warnings }: StepReport, terminal: Terminal): void {
  for (const message of messages) terminal.print(printable(message));
  for (const warning of warnings) terminal.note(`warning: ${printable(warning)}`);
}

/** Returns a function that prints what is new in a record. An agent that has restarted may briefly return an older one. */
export function progressPrinter(terminal: Terminal): (operation: Operation) => void {
  let [reported, announced] = [0, -1];
  return (operation) => {
    for (const report of operation.reports.slice(reported)) printReport(report, terminal);
    reported = Math.max(reported, operation.reports.length);
    if (!isActive(operation) || operation.reports.length <= announced) return;
    announced = operation.reports.length;
    terminal.note(printable(describeStep(operation)));
  };
}

/** @throws CliError unless the finished operation has succeeded */
export function requireSuccess(operation: Operation): void {
  if (operation.failure !== undefined) throw cliErrorOf(operation.failure);
  if (operation.status === "succeeded") return;
  throw new CliError("cancelled", `${operationName(operation)} ${describeStatus(operation)}`, "", exitCodes.failed);
}
