// A reporter for node:test. It runs in the test file's own process, where it can reach the servers' logs.
import type { TestEvent } from "node:test/reporters";
import { inspect } from "node:util";
import { forgetDeletedLogs, lastLogLines } from "../harness/logs.js";

/** Starts a line of the output that holds a `Result` as JSON. */
export const resultPrefix = "#result ";

export interface Result {
  readonly test: string;
  readonly status: "passed" | "failed" | "skipped";
  readonly seconds: number;
  /** The error and the servers' last log lines, or the reason for skipping. */
  readonly detail: string;
}

export default async function* report(events: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  for await (const event of events) {
    // Errors that are thrown after their test has ended arrive as diagnostics.
    if (event.type === "test:diagnostic") yield `# ${event.data.message}\n`;
    if (event.type !== "test:pass" && event.type !== "test:fail") continue;
    const { name: test, details, skip, todo } = event.data;
    const line = (status: Result["status"], detail = "") => {
      const result: Result = { test, status, seconds: Math.round(details.duration_ms / 100) / 10, detail };
      return `\n${resultPrefix}${JSON.stringify(result)}\n`;
    };
    if (event.type === "test:fail") {
      const { error } = event.data.details;
      const { failureType } = error as { failureType?: string };
      if (failureType === "subtestsFailed") continue;
      const logs = failureType === "cancelledByParent" ? "" : lastLogLines();
      yield line("failed", `${inspect(error.cause ?? error, { depth: 4 })}\n${logs}`);
    } else if (skip || todo) yield line("skipped", typeof skip === "string" ? skip : "");
    else if (details.type !== "suite") yield line("passed");
    forgetDeletedLogs();
  }
}
