/** The entry point of pg_replica. The server runs the `agent` command, and operators run the others. */

import { realTerminal } from "../cli/output/terminal.js";
import { withMachineDefaults } from "../cli/program/machine.js";
import { buildProgram } from "../cli/program.js";
import { runToEnd } from "../cli/run.js";
import { joinFeaturesWithCli } from "./cli-features.js";

// No top-level await: the self-contained program is CommonJS.
void joinFeaturesWithCli().then(() => runToEnd(withMachineDefaults(buildProgram(realTerminal())), process.argv));
