import assert from "node:assert/strict";
import { test } from "node:test";
import type { CommandContext } from "../../../../src/agent/requests/context.js";
import { sleep } from "../../../../src/agent/runtime/clock.js";
import { LongPoll } from "../../../../src/agent/runtime/long-poll.js";
import { warnOfArchiving } from "../../../../src/cli/manage/failover.js";
import type { Terminal } from "../../../../src/cli/output/terminal.js";
import { warning } from "../../../../src/control/values/findings.js";
import type { NodeView } from "../../../../src/control/view/node-view.js";
import type { BackupAccess } from "../../../../src/features/backups/agent/access.js";
import {
  type BackupCommandNode,
  inspectArchiving,
  listBackups,
  probeRepository,
} from "../../../../src/features/backups/agent/commands.js";
import { SteppedClock } from "../../agent/stepped-clock.js";
import { fakeTerminal } from "../../cli/fake-agent.js";

test("only a cluster with a secret or certificates runs pgBackRest with a caller's options", async () => {
  let probes = 0;
  const backupAccess = { queries: { probe: async () => void probes++ } } as unknown as BackupAccess;
  const settings = { location: "/backups", stanza: "main", options: { "repo1-path": "/backups" } };
  const args = { node: "a", settings, creates: true, expects: null, writes: "word", ticket: "one" };
  const probe = async (hasSecret: boolean) =>
    probeRepository.run({} as CommandContext, args, {
      backupAccess,
      requests: new LongPoll(new SteppedClock(), { waitMs: 3000, keptMs: 60_000 }),
      network: { isAuthenticated: () => hasSecret },
    } as BackupCommandNode);
  await assert.rejects(probe(false), { code: "not-authenticated" });
  assert.equal(probes, 0);
  await probe(true);
  assert.equal(probes, 1);
});

for (const [name, command] of Object.entries({ inspectArchiving, listBackups })) {
  test(`a slow ${name} runs once, however often its ticket is presented`, async () => {
    const clock = new SteppedClock();
    let runs = 0;
    const start = () => {
      runs += 1;
      return sleep(clock, 600_000).then(() => "done");
    };
    const requests = new LongPoll(clock, { waitMs: 3000, keptMs: 60_000 });
    const node = {
      backupAccess: { queries: { list: start, inspect: start } },
      requests,
    } as unknown as BackupCommandNode;
    const context = { state: () => ({ backups: { repository: {} } }) } as CommandContext;
    const ask = () => clock.finish<unknown>(Promise.resolve(command.run(context, { node: "a", ticket: "one" }, node)));
    await assert.rejects(ask(), { code: "in-progress" });
    await clock.advance(600_000);
    assert.deepEqual([await ask(), runs], ["done", 1]);
  });
}

const noKey = warning("backup", "repository", "cannot use the backup repository: no key", "Install the key.");
const members = [
  { name: "a", role: "primary", findings: [noKey] },
  { name: "b", role: "standby", findings: [noKey] },
  { name: "c", role: "standby", findings: [warning("backup", "pgBackRest", "it is slow", "Upgrade it.")] },
];

function warningsFor(candidate: string | null): string[] {
  const notes: string[] = [];
  const terminal = { note: (text: string) => void notes.push(text) } as Terminal;
  warnOfArchiving({ members } as unknown as NodeView, candidate, terminal);
  return notes;
}

test("a change of primary warns of each possible successor that could not archive", () => {
  const ofB = `warning: if b becomes the primary, WAL archiving and backups may stop: ${noKey.problem}. Install the key.`;
  assert.deepEqual(["b", null, "c"].map(warningsFor), [[ofB], [ofB], []]);
});

test("a restart that turns archiving on does not warn that the successor lacks it", () => {
  const notYet = warning("backup", "archive_command", "the server does not archive", "Restart it.");
  const notesFor = (findings: readonly unknown[], willArchive: boolean) => {
    const terminal = fakeTerminal();
    warnOfArchiving({ members: [{ name: "b", findings }] } as unknown as NodeView, "b", terminal, willArchive);
    return terminal.lines.join();
  };
  assert.match(notesFor([notYet], false), /does not archive/);
  assert.equal(notesFor([notYet], true), "");
  assert.match(notesFor([notYet, noKey], true), /no key/);
});
