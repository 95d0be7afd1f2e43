/** Entry of the program pg_replica: the command line. `agent` is started by the server, the rest by people. */

import { realTerminal } from "./output/terminal.js";
import { withMachineDefaults } from "./program/machine.js";
import { buildProgram } from "./program.js";
import { runToEnd } from "./run.js";

// No top-level await: the self-contained program is CommonJS.
runToEnd(withMachineDefaults(buildProgram(realTerminal())), process.argv);
