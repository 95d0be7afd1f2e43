/** Backups, restores and WAL with a long round trip to the repository, each against pgBackRest's own. */
import { delimiter, join } from "node:path";
import { parseArgs } from "node:util";
import { debianProgram } from "../../test/support/debian-programs.js";
import { inDirectory, runBenchmark, wholeNumber } from "../lib/run.js";
import { measureBackups } from "./backups.js";
import { measureWal } from "./wal.js";

runBenchmark("distant", async () => {
  const { values } = parseArgs({
    options: {
      only: { type: "string" },
      segments: { type: "string", default: "20000" },
      backlog: { type: "string", default: "80" },
      "round-trip-ms": { type: "string" },
      keep: { type: "boolean", default: false },
    },
  });
  const { only, keep } = values;
  if (only !== undefined && only !== "sftp" && only !== "s3") throw new Error('--only must be "sftp" or "s3"');
  const segments = wholeNumber("--segments", values.segments);
  const backlog = wholeNumber("--backlog", values.backlog);
  const roundTrip = (usual: string) => wholeNumber("--round-trip-ms", values["round-trip-ms"] ?? usual);
  const [roundTripMs, s3RoundTripMs] = [roundTrip("70"), roundTrip("80")];
  // Debian 12's pgBackRest has no SFTP.
  process.env.PATH = [join(debianProgram("pgbackrest"), "../../pgbackrest/path"), process.env.PATH].join(delimiter);
  const results = [
    ...(only === "s3" ? [] : await inDirectory(keep, (directory) => measureBackups(directory, segments, roundTripMs))),
    ...(only === "sftp" ? [] : await inDirectory(keep, (directory) => measureWal(directory, backlog, s3RoundTripMs))),
  ];
  console.log(JSON.stringify({ segments, roundTripMs, backlog, s3RoundTripMs, results }));
  return results.every(({ held }) => held) ? 0 : 1;
});
