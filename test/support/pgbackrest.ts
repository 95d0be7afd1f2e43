// Debian 12's pgBackRest supports PostgreSQL up to 15. For later versions, importing this file puts Debian 13's in PATH.
import { delimiter, join } from "node:path";
import { whyUnsupported } from "../../src/features/backups/tasks/pgbackrest.js";
import { major } from "../harness/installation.js";
import { debianProgram } from "./debian-programs.js";

if (major > 15 && (await whyUnsupported(major)) !== null) {
  process.env.PATH = [join(debianProgram("pgbackrest"), "../../pgbackrest/path"), process.env.PATH].join(delimiter);
}
