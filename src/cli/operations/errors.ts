/** Gives the errors of operations their exit statuses. */
import { OperationError } from "../../agent/steps/step.js";
import type { Failure } from "../../control/state/operations/record.js";
import { refusalExitCode } from "../client/agent-client.js";
import { CliError, exitCodes } from "../errors.js";

export function cliErrorOf({ code, message, hint, isRefusal }: Failure): CliError {
  return new CliError(code, message, hint, isRefusal ? refusalExitCode(code) : exitCodes.failed);
}

export function rethrowForCli(error: unknown): never {
  throw error instanceof OperationError ? cliErrorOf(error) : error;
}
