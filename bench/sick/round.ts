/** One round: start the application, cause a fault, wait for its writes, repair everything, and count its commits. */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import pRetry from "p-retry";
import { waitUntil } from "../../src/cli/client/wait-until.js";
import { describeError } from "../../src/control/errors.js";
import { nodeNamed } from "../lib/trio.js";
import { waitForStandbys } from "../scale/load.js";
import { Application } from "./application.js";
import { faults } from "./faults.js";
import { fixedLimitMs, isPatroni, isQuorum, type Outcome, type Row, type SystemName } from "./result.js";
import type { System } from "./systems.js";

/** Longer than Patroni's `ttl` and `loop_wait`, and its proxy's checks, together. */
const patienceMs = 60_000;
const pollMs = 50;

export async function runRound(
  system: System,
  name: SystemName,
  row: Row,
  log: (line: string) => void,
): Promise<Outcome> {
  const primary = nodeNamed(system, (await system.steady()).name);
  const [first, second] = system.nodes.filter((node) => node !== primary);
  assert(first !== undefined && second !== undefined);
  if (isQuorum(name)) await waitForStandbys(primary.config, 2, "sync_state = 'quorum'");
  const application = await Application.start(system, primary);
  const commands: Promise<void>[] = [];
  const operate = (what: string, command: Promise<void>) => {
    log(`${what} begins`);
    commands.push(command.then(() => "done", describeError).then((result) => log(`${what}: ${result}`)));
  };

  // Otherwise every fault would begin at the same point between two health checks.
  await sleep(1000 + Math.random() * 3000);
  log(`${row} begins; the primary is ${primary.name}`);
  const beganMs = performance.now();
  const { sinceMs, writers, bringBack } = await faults[row]({
    system,
    primary,
    standbys: [first, second],
    operate,
    log,
  });
  // pg_replica must get the chance to miss its limit by a visible amount.
  const waitMs = Math.max(patienceMs, isPatroni(name) ? 0 : (fixedLimitMs(name, row) ?? 0) + 15_000);
  const findCommit = () => application.firstCommit(writers, sinceMs);
  await waitUntil(sinceMs + waitMs - performance.now(), pollMs, () => findCommit() !== undefined);
  const commit = findCommit();
  log(`the disks are repaired; ${application.describe()}`);

  for (const { device } of system.volumes.all) device.repair();
  await bringBack?.();
  await Promise.all([application.stop(), ...commands]);
  // Patroni can look steady while a failover that the disks have held up is still to come.
  const { last, lost } = await pRetry(
    async () => {
      const node = nodeNamed(system, (await system.steady()).name);
      return { last: node, lost: await application.countLost(node) };
    },
    { retries: 2 },
  );
  return {
    ms: Math.round(commit === undefined ? waitMs : commit.ackedMs - sinceMs),
    hasWritten: commit !== undefined,
    hasMoved: last !== primary || application.firstCommit([first, second], beganMs) !== undefined,
    lost,
  };
}
