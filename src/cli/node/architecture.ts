/** Keeps a node of another architecture out of a cluster whose indexes depend on it. */

import { architectureOf } from "../../control/values/architecture.js";
import { CliError } from "../errors.js";

/** @param primary undefined if the architecture does not matter @throws CliError */
export function requireSameArchitecture(primary: string | undefined, machine: string): void {
  const own = architectureOf(machine);
  if (primary === undefined || primary === own) return;
  throw new CliError(
    "other-architecture",
    `this host has the architecture ${own} and the primary has ${primary}, so indexes such as those of pg_trgm would miss rows here`,
    "To add a node that serves no reads and is promoted only as the last choice, add --allow-other-architecture. In a container, set PG_REPLICA_ALLOW_OTHER_ARCHITECTURE=on.",
  );
}
