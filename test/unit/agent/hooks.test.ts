import assert from "node:assert/strict";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { Hooks } from "../../../src/agent/hooks.js";

const token = { term: 4, index: 81 };
let directory = "";
before(async () => {
  directory = await mkdtemp(join(tmpdir(), "pgr-hooks-"));
});
after(() => rm(directory, { recursive: true }));

/** Long enough for a shell to start on a busy machine. */
const hangMs = 3000;

/** What hangs is given up soon; what ends is given all the time that a busy machine takes. */
function hooks(commands: { prePromote?: string; onRoleChange?: string }, deadlineMs = 60_000) {
  const warnings: string[] = [];
  const made = new Hooks({
    nodeName: "b",
    log: { warning: (text) => void warnings.push(text) },
    prePromote: () => commands.prePromote ?? "",
    onRoleChange: () => commands.onRoleChange ?? "",
    prePromoteDeadlineMs: deadlineMs,
    roleChangeDeadlineMs: deadlineMs,
  });
  return { hooks: made, warnings };
}

async function until(what: string, isSo: () => Promise<boolean> | boolean): Promise<void> {
  const untilMs = performance.now() + 20_000;
  while (!(await isSo())) {
    assert(performance.now() < untilMs, `waited in vain for ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
}

const textOf = (path: string) => readFile(path, "utf8").catch(() => "");

test("pre_promote: success lets it pass, a failure vetoes with what it said", async () => {
  assert.equal(await hooks({}).hooks.prePromote(token), null);
  assert.equal(await hooks({ prePromote: "true" }).hooks.prePromote(token), null);
  const veto = await hooks({ prePromote: "sh -c 'echo backup runs on $1 $2 $3; exit 3' x" }).hooks.prePromote(token);
  assert.equal(veto, "pg_replica.pre_promote exited with 3: backup runs on promoting b 4.81");
});

test("pre_promote that is not there is no veto: a typo must not cost the failover", async () => {
  const { hooks: made, warnings } = hooks({ prePromote: "/no/such/program" });
  assert.equal(await made.prePromote(token), null);
  assert.match(warnings.join(), /can not be run.*promoting without its word/s);
});

test("a hook for which the machine has no process costs a warning, and no failover", async () => {
  // More than an argument may have: it is refused at once, as without memory.
  const command = `true ${"x".repeat(200_000)}`;
  const { hooks: made, warnings } = hooks({ prePromote: command, onRoleChange: command });
  assert.equal(await made.prePromote(token), null);
  made.roleChanged("primary", token);
  await until("both warnings", () => warnings.length === 2);
  assert.match(warnings.join(), /pre_promote .*E2BIG.*on_role_change failed .*E2BIG/s);
});

test("pre_promote that hangs is ended with all that it started", async () => {
  const pidFile = join(directory, "pid");
  const { hooks: made, warnings } = hooks({ prePromote: `sh -c 'sleep 600 & echo $! > ${pidFile}; wait'` }, hangMs);
  assert.equal(await made.prePromote(token), null);
  assert.match(warnings.join(), /did not end by itself \(ended by SIGKILL\)/);
  const pid = Number(await textOf(pidFile));
  assert(pid > 0);
  await until("the hook's own child to be gone", async () => {
    const state = await textOf(`/proc/${pid}/stat`);
    return state === "" || state.includes(") Z ");
  });
});

test("a hook that can not be killed, as what runs by sudo, is left behind", async (t) => {
  const pidFile = join(directory, "unkillable");
  const hook = `sh -c 'echo $$ >> ${pidFile}; exec sleep 60' x`;
  const { hooks: made, warnings } = hooks({ prePromote: hook, onRoleChange: hook }, 100);
  const { kill } = process;
  t.mock.method(process, "kill", () => {
    throw Object.assign(new Error("kill EPERM"), { code: "EPERM" });
  });
  const started = async () => (await textOf(pidFile)).split("\n").filter((line) => line !== "");
  try {
    assert.equal(await made.prePromote(token), null);
    assert.match(warnings.pop() ?? "", /did not end by itself \(it can not be killed: .*EPERM.*promoting without/);
    made.roleChanged("primary", token);
    made.roleChanged("standby", token);
    await until("both changes to be logged", () => warnings.length === 2);
  } finally {
    await until("all three to have started", async () => (await started()).length === 3);
    for (const pid of await started()) kill(Number(pid), "SIGKILL");
  }
});

test("pre_promote that floods its output does not fill the agent", async () => {
  const veto = await hooks({ prePromote: "sh -c 'yes | head -c 5000000; exit 1' x" }).hooks.prePromote(token);
  assert(veto !== null && veto.length < 1200, `${veto?.length}`);
});

test("on_role_change is told role, node and token, and each change in its order", async () => {
  const file = join(directory, "roles");
  const { hooks: made, warnings } = hooks({
    onRoleChange: `sh -c '[ "$1" = primary ] && sleep 0.1; echo $1 $2 $3 $PG_REPLICA_ROLE >> ${file}' x`,
  });
  made.roleChanged("primary", token);
  made.roleChanged("standby", { term: 5, index: 90 });
  await until("both to be told", async () => (await textOf(file)).split("\n").length > 2);
  assert.equal(await textOf(file), "primary b 4.81 primary\nstandby b 5.90 standby\n");
  assert.deepEqual(warnings, []);
});

test("on_role_change that hangs or fails is logged, and the next one is told all the same", async () => {
  const file = join(directory, "after");
  const hook = `sh -c 'if [ "$1" = primary ]; then sleep 600; fi; echo told > ${file}; exit 2' x`;
  const { hooks: made, warnings } = hooks({ onRoleChange: hook }, hangMs);
  made.roleChanged("primary", token);
  made.roleChanged("standby", token);
  await until("both to be logged", () => warnings.length === 2);
  assert.match(warnings[0] ?? "", /on_role_change failed \(ended by SIGKILL\)/);
  assert.match(warnings[1] ?? "", /on_role_change failed \(exit code 2\)/);
  assert.equal(await textOf(file), "told\n");
});

test("on_role_change is told once when a primary takes no more writes, and once when it does again", async () => {
  const file = join(directory, "fenced");
  const { hooks: made } = hooks({ onRoleChange: `echo >> ${file}` });
  for (const now of [null, token, token, null, null, token, null]) made.writesUnder(now);
  made.roleChanged("standby", { term: 5, index: 90 });
  await until("the last to be told", async () => (await textOf(file)).includes("standby"));
  assert.equal(await textOf(file), `${"primary b 4.81\nfenced b 4.81\n".repeat(2)}standby b 5.90\n`);
});
