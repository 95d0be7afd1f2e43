/** The entry point of pg_replica. The server runs the `agent` command, and operators run the others. */

import { realTerminal } from "./output/terminal.js";
import { withMachineDefaults } from "./program/machine.js";
import { buildProgram } from "./program.js";
import { runToEnd } from "./run.js";

// No top-level await: the self-contained program is CommonJS.
runToEnd(withMachineDefaults(buildProgram(realTerminal())), process.argv);
