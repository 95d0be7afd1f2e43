/** Keeps a node of another architecture out of a cluster whose indexes depend on it. */

import { architectureOf } from "../../control/values/architecture.js";
import { CliError } from "../errors.js";

const hints = {
  primary:
    "To add a node that serves no reads and is promoted only as the last choice, add --allow-other-architecture. In a container, set PG_REPLICA_ALLOW_OTHER_ARCHITECTURE=on.",
  upstream:
    "To accept that until you promote this cluster and REINDEX its GIN and GiST indexes, add --allow-other-architecture.",
};

/** @param other the source's architecture, or undefined if that does not matter @throws CliError */
export function requireSameArchitecture(
  other: string | undefined,
  machine: string,
  source: keyof typeof hints = "primary",
): void {
  const own = architectureOf(machine);
  if (other === undefined || other === own) return;
  throw new CliError(
    "other-architecture",
    `this host has the architecture ${own} and the ${source} has ${other}, so indexes such as those of pg_trgm would miss rows here`,
    hints[source],
  );
}
