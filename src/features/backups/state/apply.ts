/** Applies the log entries of backups. */

import type { ControlState } from "../../../control/state/control-state.js";
import {
  type Applied,
  accept,
  type CommandOf,
  note,
  type Place,
  refuse,
  refuseToken,
} from "../../../control/state/outcome.js";
import { nextPauseMs } from "../../../control/values/backoff.js";
import { tokensEqual } from "../../../control/values/token.js";
import { type BackupCommand, type BackupState, describeJob, isSameSort, type Job } from "./record.js";
import { branchOf } from "./schedule.js";

const endedKept = 8;
const backoff = { firstMs: 60_000, longestMs: 3_600_000 };

export function applyBackupCommand(
  state: ControlState,
  command: CommandOf<BackupCommand["type"]>,
  place: Place,
): Applied {
  if (command.type === "setRepository") return setRepository(state, command, place);
  const { backups } = state;
  if (!backups?.repository) return refuse(state, "no-repository", "backups are not set up");
  if (command.type === "startBackupJob") return startJob(state, backups, command, place);
  if (command.type === "recordBackupRange") return recordRange(state, backups, command);
  const { job, ...idle } = backups;
  if (job?.id !== command.id) return refuse(state, "stale-version", `backup job ${command.id} is not running`);
  const failure = command.type === "failBackupJob" ? command.message : null;
  const ended = { ...idle, ended: [...idle.ended, { id: job.id, failure }].slice(-endedKept) };
  return command.type === "failBackupJob"
    ? failJob(state, ended, job, command, place)
    : finishJob(state, ended, job, command);
}

/** New credentials keep the records. Another repository has none of the backups. */
function setRepository(state: ControlState, command: CommandOf<"setRepository">, place: Place): Applied {
  const { repository } = command;
  const { backups } = state;
  const before = backups?.repository ?? null;
  if (JSON.stringify(before) === JSON.stringify(repository)) return accept(state);
  const isSame = before?.location === repository?.location && before?.stanza === repository?.stanza;
  const kept = isSame && backups !== undefined ? backups : { jobs: backups?.jobs ?? 0, ended: [] };
  const next = { ...state, backups: { ...kept, repository, version: place.index, failures: [] } };
  const text = repository === null ? "Backups were disabled." : `Backups were set up in ${repository.location}.`;
  return accept(note(next, command, place, null, command.by, text));
}

function startJob(
  state: ControlState,
  backups: BackupState,
  command: CommandOf<"startBackupJob">,
  place: Place,
): Applied {
  const { job } = command;
  // A proposal whose outcome is unknown is sent again.
  if (backups.job?.id === job.id && backups.job.kind === job.kind) return accept(state);
  if (backups.job !== undefined)
    return refuse(state, "in-progress", `the ${describeJob(backups.job.kind)} that began earlier is still running`);
  // The proposer has not seen the last job, which may have been this very one.
  if (job.id !== backups.jobs + 1) return refuse(state, "in-progress", "another backup job has just run");
  const started = { ...job, index: place.index, requestedAtMs: command.atMs };
  return accept({ ...state, backups: { ...backups, jobs: job.id, job: started } });
}

/** Successes stay out of the history, which they would fill. */
function finishJob(state: ControlState, ended: BackupState, job: Job, command: CommandOf<"finishBackupJob">): Applied {
  const { token, result, atMs, by: node } = command;
  // A replaced primary may have backed up changes that the cluster has lost.
  if (job.kind !== "verify" && !tokensEqual(token, state.current)) return refuseToken(state, command.type, token);
  const success = { ...result, requestedAtMs: job.requestedAtMs, atMs, node, branch: branchOf(state), token };
  const records =
    job.kind === "verify"
      ? { lastVerification: success }
      : {
          lastBackup: success,
          ...(result.kind === "full" && { lastFull: success }),
          range: { fromMs: ended.range?.fromMs ?? atMs, untilMs: atMs },
        };
  const failures = ended.failures.filter(({ kind }) => !isSameSort(kind, job.kind));
  return accept({ ...state, backups: { ...ended, ...records, failures } });
}

function failJob(
  state: ControlState,
  ended: BackupState,
  { kind }: Job,
  command: CommandOf<"failBackupJob">,
  place: Place,
): Applied {
  const { message, atMs, isCanceled } = command;
  const earlier = ended.failures.find((failure) => isSameSort(failure.kind, kind));
  const lastPauseMs = earlier === undefined ? null : earlier.retryAtMs - earlier.atMs;
  const retryAtMs = atMs + (isCanceled ? backoff.longestMs : nextPauseMs(backoff, lastPauseMs));
  const failures = [...ended.failures.filter((failure) => failure !== earlier), { kind, atMs, message, retryAtMs }];
  const next = { ...state, backups: { ...ended, failures } };
  if (earlier !== undefined) return accept(next);
  return accept(note(next, command, place, null, command.by, `The ${describeJob(kind)} did not complete: ${message}.`));
}

function recordRange(state: ControlState, backups: BackupState, command: CommandOf<"recordBackupRange">): Applied {
  const { token, after, range } = command;
  if (!tokensEqual(token, state.current)) return refuseToken(state, command.type, token);
  if (after !== (backups.lastBackup?.label ?? "")) return refuse(state, "stale-version", "a backup has ended since");
  return accept({ ...state, backups: { ...backups, range } });
}
