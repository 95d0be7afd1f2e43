/** What `doctor` says about the backups as a whole. It is an error if the cluster could not be restored to the present. */

import { type Finding, isProblem, type PlacedFinding, warning } from "../../../control/values/findings.js";
import type { NodeView } from "../../../control/view/node-view.js";
import { healthyPrimary } from "../../../control/view/progress.js";
import { describeJob, wasCanceled } from "./record.js";
import { formatTime } from "./time.js";
import type { BackupsView } from "./view-types.js";

const backUp = '"pg_replica backup now"';
const verify = '"pg_replica backup verify"';
const makeRoom = 'Enlarge the repository or lower "backup.keep", which removes older backups at once';

function unrestorable(subject: string, problem: string, fix: string): Finding {
  return { check: "backup", level: "error", subject, blocks: ["restore"], problem, fix };
}

/** A standby cluster takes no backups. */
export function backupFindings(view: NodeView): Finding[] {
  const { backups, standbyCluster } = view;
  if (backups === undefined || standbyCluster !== undefined) return [];
  const fault = repositoryFault(healthyPrimary(view)?.findings ?? [], backups);
  const isUnusable = fault?.subject === "repository";
  const effect = isUnusable ? "the primary cannot use the repository" : "new WAL does not reach the repository";
  return [
    ...(fault === undefined ? [] : [unrestorable("archiving", effect, fault.fix)]),
    ...backups.failures.map(failureFinding),
    ...(backups.recoverable === null ? [missingBackup(backups)] : []),
    ...backups.overdue.map((what) =>
      warning("backup", what, `the scheduled ${what} is overdue`, `Run ${what === "backup" ? backUp : verify}.`),
    ),
  ];
}

/** Of the primary's findings, returns the one that keeps it from reading the repository or from adding to it. */
function repositoryFault<F extends Finding>(ofPrimary: readonly F[], { lastBackup }: BackupsView): F | undefined {
  const problems = ofPrimary.filter(isProblem);
  const find = (check: string, ...subjects: string[]) =>
    problems.find((finding) => finding.check === check && subjects.includes(finding.subject));
  return (
    find("backup", "repository") ??
    // Archiving begins with the restart that `backup setup` may have left to the operator.
    (lastBackup === null ? undefined : find("backup", "archive_command")) ??
    find("archive", "timeline") ??
    find("archiver", "archive_command", "archive_library")
  );
}

function missingBackup({ lastBackup, running, awaitsFirst }: BackupsView): Finding {
  const problem = lastBackup === null ? "there is no backup yet" : "no backup can be restored to the present";
  const isRunning = running !== null && running.kind !== "verify";
  const finding = unrestorable(
    "backup",
    problem,
    isRunning ? "Wait for the backup that is running." : `Run ${backUp}.`,
  );
  return awaitsFirst ? { ...finding, level: "warning" } : finding;
}

/** The earlier backups outlast one that fails, but a verification that fails leaves them in doubt. */
function failureFinding({ kind, atMs, message }: BackupsView["failures"][number]): Finding {
  const problem = `the ${describeJob(kind)} of ${formatTime(atMs)} did not complete: ${message}`;
  if (kind !== "verify") {
    const remedy = /No space left|quota/i.test(message) ? makeRoom : "Remove the cause";
    return warning("backup", "backup", problem, `${remedy}, and run ${backUp}.`);
  }
  if (wasCanceled(message)) return warning("backup", "verification", problem, `Run ${verify}.`);
  const fix = `If the backup or its WAL is damaged, run ${backUp}. Remove any other cause, and run ${verify}.`;
  return unrestorable("verification", problem, fix);
}

/** No backup succeeds while the primary cannot use the repository, so the advice to take one has to wait. */
export function backupCause(
  finding: PlacedFinding,
  all: readonly PlacedFinding[],
  { backups, primary }: NodeView,
): PlacedFinding | undefined {
  const { node, check, subject, blocks } = finding;
  if (backups === undefined || !["backup", "archiver"].includes(check)) return undefined;
  const ofPrimary = all.filter((finding) => finding.node !== null && finding.node === primary);
  const fault = repositoryFault(ofPrimary, backups);
  if (fault?.subject === "repository")
    return node === null || check === "archiver" || subject === "repository" ? fault : undefined;
  if (subject === "archiving") return fault;
  if (subject !== "backup" || !blocks.includes("restore")) return undefined;
  // The missing backup is explained by archiving that has not begun, by removed files, or by an attempt that has failed.
  const own = (finding: PlacedFinding, ...subjects: string[]) =>
    finding.check === "backup" && subjects.includes(finding.subject);
  const hasFailed = backups.failures.some(({ kind }) => kind !== "verify");
  return (
    ofPrimary.find((finding) => own(finding, "archive_command")) ??
    all.find((finding) => hasFailed && own(finding, "backup") && finding.level === "warning") ??
    ofPrimary.find((finding) => own(finding, "files")) ??
    fault
  );
}
