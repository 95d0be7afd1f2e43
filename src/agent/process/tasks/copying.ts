/** The readiness checks that ask the archive and walk the data directory. */
import { type Finding, skipped, warning } from "../../../control/values/findings.js";
import { checkArchive } from "../../../postgres/checks/archive.js";
import type { Installation } from "../../../postgres/config/start-settings.js";
import { findUncopyable } from "../../../postgres/prepare/copyable.js";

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
