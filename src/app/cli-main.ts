/** The entry point of pg_replica. The server runs the `agent` command, and operators run the others. */

import { taskWord } from "../agent/adapters/tasks/protocol.js";

async function runCommand(): Promise<void> {
  const { realTerminal } = await import("../cli/output/terminal.js");
  const { localAdviser, withMachineDefaults } = await import("../cli/program/machine.js");
  const { buildProgram } = await import("../cli/program.js");
  const { runToEnd } = await import("../cli/run.js");
  await (await import("./cli-features.js")).joinFeaturesWithCli();
  const program = withMachineDefaults(buildProgram(realTerminal()));
  if (process.geteuid?.() === 0) (await import("../cli/program/root.js")).limitRoot(program);
  runToEnd(program, process.argv, localAdviser(program));
}

// No top-level await: the self-contained program is CommonJS.
void (process.argv[2] === taskWord ? import("./tasks-main.js") : runCommand());
