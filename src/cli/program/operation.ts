/** The subcommands of `operation`. */
import type { Command } from "commander";
import type { ShowFlags } from "../operations/show.js";
import { agentOf, type ChangeFlags, changeOf, withChange, withFormat, withTarget } from "../options/options.js";
import { wholeNumber } from "../options/values.js";
import type { Terminal } from "../output/terminal.js";

const operationId = wholeNumber(1, 2 ** 31);

export function addOperationCommands(program: Command, terminal: Terminal): void {
  const operation = program
    .command("operation")
    .description("follow or cancel long operations, such as a rolling restart");
  withTarget(withFormat(operation.command("list").description("list the recent operations"))).action(
    async (flags: ShowFlags) => (await import("../operations/show.js")).runList(flags, terminal),
  );
  withTarget(withFormat(operation.command("show").description("show the steps of an operation")))
    .argument("[id]", "the operation (default: the newest)", operationId)
    .option("--wait", "wait until it has ended, and fail unless it has succeeded")
    .action(async (id: number | undefined, flags: ShowFlags) =>
      (await import("../operations/show.js")).runShow(id, flags, terminal),
    );
  withChange(withTarget(operation.command("cancel").description("stop an operation, or dismiss its failure")))
    .argument("[id]", "the operation (default: the newest)", operationId)
    .action(async (id: number | undefined, flags: ChangeFlags) =>
      (await import("../operations/cancel.js")).runCancel(await agentOf(flags), id, changeOf(flags), terminal),
    );
}
