/** The readiness checks that ask the archive and walk the data directory. */
import { type Finding, skipped, warning } from "../../../control/api/findings.js";
import { findUncopyable } from "../../../postgres/bootstrap/copyable.js";
import { checkArchive } from "../../../postgres/checks/archive.js";
import type { Installation } from "../../../postgres/checks/settings.js";

const maxUncopyable = 5;

export async function checkCopying(installation: Installation): Promise<Finding[]> {
  return [
    ...(await checkArchive(installation).catch((error: unknown) => [skipped("archive", error)])),
    ...(await findUncopyable(installation.pgdata, maxUncopyable)).map(({ path, cause }) =>
      warning(
        "copy",
        path,
        `the data directory cannot be copied to another node: "${path}" ${cause}`,
        "Correct this, or move it out of the data directory.",
      ),
    ),
  ];
}
