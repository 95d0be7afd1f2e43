/** The readiness checks that ask the archive and walk the data directory. */
import { type Finding, skipped, warning } from "../../../control/values/findings.js";
import { checkArchive } from "../../../postgres/checks/archive.js";
import type { Installation } from "../../../postgres/config/start-settings.js";
import { findCloneObstacles } from "../../../postgres/prepare/clone-obstacles.js";

const maxObstacles = 5;

export async function checkCloning(installation: Installation): Promise<Finding[]> {
  return [
    ...(await checkArchive(installation).catch((error: unknown) => [skipped("archive", error)])),
    ...(await findCloneObstacles(installation.pgdata, maxObstacles)).map(({ path, cause }) =>
      warning(
        "copy",
        path,
        `the data directory cannot be cloned to another node: "${path}" ${cause}`,
        "Correct this, or move it out of the data directory.",
      ),
    ),
  ];
}
