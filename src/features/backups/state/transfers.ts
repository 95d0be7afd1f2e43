/** How many files travel at once. One at a time, each WAL segment costs about six round trips. The operator's options come first. */

type Options = Readonly<Record<string, string>>;

/** In these, a file appears whole or not at all. Elsewhere, two primaries that archive one segment share a temporary file. */
const objectStores = ["s3", "azure", "gcs"];
/** An upload that fails is tried again for about two minutes, while the later ones go on. */
export const overtakingLimit = { segments: 64, ms: 300_000 };

/** The options that archive-push gets besides the operator's. */
export function archivingDefaults(options: Options): Options {
  if (!objectStores.includes(options["repo1-type"] ?? "") || "archive-async" in options) return {};
  // pgBackRest 2.59 ends a run at an error. With one process, a rejected file could keep it from the one that the archiver awaits.
  if (options["process-max"] === "1") return {};
  return { "archive-async": "y", ...(!("process-max" in options) && { "process-max": "4" }) };
}

/** True if a segment can reach the archive before an earlier one. */
export function archivesOutOfOrder(options: Options): boolean {
  return { ...archivingDefaults(options), ...options }["archive-async"] === "y";
}

/** SFTP servers limit the connections of one user. */
export function parallelFetches(options: Options): number {
  return Number(options["process-max"] ?? (options["repo1-type"] === "sftp" ? 3 : 8));
}

/** The options with which a restore that users wait for copies files. The node's own server may be running beside it. */
export function parallelRestoreOptions(options: Options, cores: number): string[] {
  return "process-max" in options ? [] : [`--process-max=${Math.min(parallelFetches(options), cores, 4)}`];
}

/**
 * The options with which archive-get fetches ahead. The spool may share its volume with a server.
 * @param segments the most that replay can need. pgBackRest delivers none before it has ended its idle processes, at 0.1 s each.
 */
export function prefetchOptions(options: Options, freeBytes: number, segments: number): string[] {
  if (options["archive-async"] === "n") return ["--no-archive-async"];
  const queueMax = options["archive-get-queue-max"] ?? Math.floor(Math.min(2 ** 30, freeBytes / 8));
  return [
    "--archive-async",
    `--process-max=${Math.min(parallelFetches(options), Math.max(1, segments))}`,
    `--archive-get-queue-max=${queueMax}`,
    // An earlier answer that a segment is missing would end recovery.
    "--archive-missing-retry",
    // The highest value. A slow download is no failure, and the caller limits the time without progress.
    "--archive-timeout=86400",
  ];
}
