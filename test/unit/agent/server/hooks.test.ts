import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { parseIpv4, parseIpv6 } from "../../../../src/agent/adapters/host-addresses.js";
import { runHook } from "../../../../src/agent/adapters/run-hook.js";
import { Logger } from "../../../../src/agent/runtime/logger.js";
import { AddressWatch } from "../../../../src/agent/server/address-watch.js";
import { Hooks, type ServerCondition } from "../../../../src/agent/server/hooks.js";
import { startTimeOf } from "../../../../src/postgres/os/processes.js";
import { waitFor } from "../../../harness/wait.js";
import { configOf, nodeContext, settle } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

const token = { term: 4, index: 81 };
let directory = "";
before(async () => {
  directory = await mkdtemp(join(tmpdir(), "pgr-hooks-"));
});
after(() => rm(directory, { recursive: true }));

/** Long enough for a shell to start on a busy machine. */
const hangMs = 3000;

/** What hangs is given up soon; what ends is given all the time that a busy machine takes. */
function hooks(commands: { prePromote?: string; preSwitchover?: string; onRoleChange?: string }, deadlineMs = 60_000) {
  const warnings: string[] = [];
  const made = new Hooks({
    ...nodeContext,
    selfName: "b",
    log: new Logger((_level, text) => warnings.push(text), "warning"),
    config: () => configOf({ ...commands, prePromoteTimeoutMs: deadlineMs }),
    runHook,
    roleChangeTimeoutMs: deadlineMs,
  });
  return { hooks: made, warnings };
}

const textOf = (path: string) => readFile(path, "utf8").catch(() => "");

async function refusal(made: Hooks): Promise<string> {
  const result = await made.prePromote(token);
  assert(result.kind === "refused", result.kind);
  return result.why;
}

const unknown: ServerCondition = {
  lease: null,
  inRecovery: null,
  isServerGone: false,
  isAgentNew: true,
  wasStandby: () => false,
  lastToken: () => token,
};

test("pre_promote approves with exit code 0, and a refusal includes its output", async () => {
  assert.deepEqual(await hooks({}).hooks.prePromote(token), { kind: "approved" });
  assert.deepEqual(await hooks({ prePromote: "true" }).hooks.prePromote(token), { kind: "approved" });
  const why = await refusal(hooks({ prePromote: "sh -c 'echo backup runs on $1 $2 $3; exit 3' x" }).hooks);
  assert.equal(why, "pg_replica.pre_promote exited with 3: backup runs on promoting b 4.81");
});

test("pre_promote refuses if it is missing, not executable or killed", async () => {
  assert.match(await refusal(hooks({ prePromote: "/no/such/program" }).hooks), /could not be run \(exit code 127/);
  assert.match(await refusal(hooks({ prePromote: directory }).hooks), /could not be run \(exit code 126/);
  assert.match(await refusal(hooks({ prePromote: "kill -TERM $$; true" }).hooks), /terminated by SIGTERM/);
});

test("pre_promote is canceled only if the lease is lost", async () => {
  for (const [prePromote, lease, kind] of [
    ["sleep 600; true", null, "canceled"],
    ["true", { token, open: false }, "approved"],
  ] as const) {
    const { hooks: made } = hooks({ prePromote });
    const running = made.prePromote(token);
    made.observe({ ...unknown, lease });
    assert.deepEqual(await running, { kind });
  }
});

test("a hook that cannot be spawned counts as failed", async () => {
  // More than an argument may have: it is refused at once, as without memory.
  const command = `true ${"x".repeat(200_000)}`;
  const { hooks: made, warnings } = hooks({ prePromote: command, onRoleChange: command });
  assert.match(await refusal(made), /could not be run.*E2BIG/);
  made.roleChanged("primary", token);
  await waitFor("the warning", () => warnings.length === 1);
  assert.match(warnings.join(), /on_role_change could not be run.*E2BIG/);
});

test("a hook that hangs is killed with its children even if the agent has exited", async () => {
  const pidFile = join(directory, "orphan");
  const command = `sh -c 'sleep 600 & echo $! > ${pidFile}; wait'`;
  const call = JSON.stringify({ command, role: "fenced", nodeName: "b", token, timeoutMs: hangMs });
  const module = JSON.stringify(new URL("../../../../src/agent/adapters/run-hook.js", import.meta.url));
  spawnSync(process.execPath, ["-e", `import(${module}).then(({ runHook }) => { runHook(${call}); process.exit(); })`]);
  await waitFor("the hook to start", async () => (await textOf(pidFile)) !== "");
  const pid = Number(await textOf(pidFile));
  await waitFor("the hook's child to be killed", () => startTimeOf(pid) === null, 60_000);
});

test("a hook gives up the agent's protection from the OOM killer", async (t) => {
  const variables = { PG_OOM_ADJUST_FILE: "/proc/self/oom_score_adj", PG_OOM_ADJUST_VALUE: "1000" };
  Object.assign(process.env, variables);
  t.after(() => Object.keys(variables).map((name) => delete process.env[name]));
  const command = "sh -c 'grep -x 1000 /proc/self/oom_score_adj'";
  assert.equal(await runHook({ command, role: "fenced", nodeName: "b", token, timeoutMs: 60_000 }), null);
});

test("pre_promote that times out refuses, and its children are killed", async () => {
  const pidFile = join(directory, "pid");
  const { hooks: made } = hooks({ prePromote: `sh -c 'sleep 600 & echo $! > ${pidFile}; wait'` }, hangMs);
  assert.match(await refusal(made), /timed out after 3000 ms/);
  const pid = Number(await textOf(pidFile));
  assert(pid > 0);
  await waitFor("the hook's own child to be gone", async () => {
    const state = await textOf(`/proc/${pid}/stat`);
    return state === "" || state.includes(") Z ");
  });
});

test("a hook that cannot be killed, such as one run through sudo, is abandoned", async (t) => {
  const pidFile = join(directory, "unkillable");
  const hook = `sh -c 'echo $$ >> ${pidFile}; exec sleep 60' x`;
  const { hooks: made, warnings } = hooks({ prePromote: hook, onRoleChange: hook }, 100);
  const { kill } = process;
  t.mock.method(process, "kill", () => {
    throw Object.assign(new Error("kill EPERM"), { code: "EPERM" });
  });
  const started = async () => (await textOf(pidFile)).split("\n").filter((line) => line !== "");
  try {
    assert.match(await refusal(made), /timed out after 100 ms and could not be killed.*EPERM/);
    made.roleChanged("primary", token);
    await settle();
    made.roleChanged("standby", token);
    await waitFor("both changes to be logged", () => warnings.length === 2);
  } finally {
    await waitFor("all three to have started", async () => (await started()).length === 3);
    for (const pid of await started()) kill(Number(pid), "SIGKILL");
  }
});

test("the output kept from pre_promote is bounded", async () => {
  const why = await refusal(hooks({ prePromote: "sh -c 'yes | head -c 5000000; exit 1' x" }).hooks);
  assert(why.length < 1200, `${why.length}`);
});

test("on_role_change receives the role, node and token of each change, in order", async () => {
  const file = join(directory, "roles");
  const { hooks: made, warnings } = hooks({
    onRoleChange: `sh -c '[ "$1" = primary ] && sleep 0.1; echo $1 $2 $3 $PG_REPLICA_ROLE >> ${file}' x`,
  });
  made.roleChanged("primary", token);
  await settle();
  made.roleChanged("standby", { term: 5, index: 90 });
  await waitFor("both to be told", async () => (await textOf(file)).split("\n").length > 2);
  assert.equal(await textOf(file), "primary b 4.81 primary\nstandby b 5.90 standby\n");
  assert.deepEqual(warnings, []);
});

test("a hanging or failing on_role_change is logged and does not block the next one", async () => {
  const file = join(directory, "after");
  const hook = `sh -c 'if [ "$1" = primary ]; then sleep 600; fi; echo told > ${file}; exit 2' x`;
  const { hooks: made, warnings } = hooks({ onRoleChange: hook }, hangMs);
  made.roleChanged("primary", token);
  await settle();
  made.roleChanged("standby", token);
  await waitFor("both to be logged", () => warnings.length === 2);
  assert.match(warnings[0] ?? "", /on_role_change timed out/);
  assert.match(warnings[1] ?? "", /on_role_change exited with 2/);
  assert.equal(await textOf(file), "told\n");
});

test("on_role_change runs once when a primary stops accepting writes and once when it resumes", async () => {
  const file = join(directory, "fenced");
  const { hooks: made } = hooks({ onRoleChange: `echo >> ${file}` });
  made.observe(unknown);
  for (const [calls, lease] of [{ token, open: true }, null, { token, open: true }, null].entries()) {
    made.observe({ ...unknown, lease });
    made.observe({ ...unknown, lease });
    await waitFor("the call", async () => (await textOf(file)).split("\n").length > calls + 1);
  }
  made.roleChanged("standby", { term: 5, index: 90 });
  await waitFor("the last to be told", async () => (await textOf(file)).includes("standby"));
  assert.equal(await textOf(file), `${"primary b 4.81\nfenced b 4.81\n".repeat(2)}standby b 5.90\n`);
});

test("on_role_change does not report a primary that was fenced while an earlier call ran", async () => {
  const file = join(directory, "late");
  const { hooks: made } = hooks({ onRoleChange: `echo >> ${file}` });
  for (const role of ["fenced", "primary", "fenced", "standby"] as const) made.roleChanged(role, token);
  await waitFor("the last call", async () => (await textOf(file)).includes("standby"));
  assert.equal(await textOf(file), "fenced b 4.81\nfenced b 4.81\nstandby b 4.81\n");
});

const starts: ReadonlyArray<readonly [string, ReadonlyArray<Partial<ServerCondition>>, string]> = [
  ["a standby", [{ inRecovery: true }, { inRecovery: true, isAgentNew: false }], "standby"],
  ["a healthy primary", [{ lease: { token, open: true } }], "primary"],
  ["a primary without a majority", [{ isAgentNew: false }, { isAgentNew: false }], "fenced"],
  ["a server in a long crash recovery", [{ isAgentNew: false }, { inRecovery: true }], "fenced standby"],
  [
    "a standby that is slow to answer",
    [{ isAgentNew: false, wasStandby: () => true }, { inRecovery: true }],
    "standby",
  ],
  ["a standby that was promoted by hand", [{ isAgentNew: false, wasStandby: () => true, inRecovery: false }], "fenced"],
  ["a standby that has stopped", [{ isServerGone: true, wasStandby: () => true }], "fenced"],
];
for (const [index, [server, conditions, roles]] of starts.entries()) {
  test(`an agent that starts beside ${server} reports: ${roles}`, async () => {
    const file = join(directory, `start-${index}`);
    const { hooks: made } = hooks({ onRoleChange: `echo >> ${file}` });
    for (const condition of [{}, ...conditions]) made.observe({ ...unknown, ...condition });
    await settle();
    made.roleChanged("standby", { term: 9, index: 99 });
    await waitFor("the last call", async () => (await textOf(file)).includes("9.99"));
    assert.deepEqual(
      (await textOf(file)).split("\n").slice(0, -2),
      roles.split(" ").map((role) => `${role} b 4.81`),
    );
  });
}

test("the output of a failed pre_switchover is logged, but is not part of the public reason", async () => {
  const { hooks: made, warnings } = hooks({ preSwitchover: "echo hunter2; sleep 0.1; false" });
  const why = await made.preSwitchover(token, new AbortController().signal);
  assert.equal(why, 'pg_replica.pre_switchover exited with 1 (see the log of node "b")');
  assert.match(warnings.join(), /hunter2/);
});

const [own, other, virtual] = ["10.0.0.1", "172.17.0.1", "10.0.0.100"];

/** A primary whose hook moves a virtual IP address. */
class Node {
  readonly addresses = new Set([own, other]);
  readonly calls: string[] = [];
  isWritable = true;
  holdsLease = false;
  command = "vip";
  /** Runs at the end of each call, and returns its failure. */
  duringHook: () => Promise<string | null> = async () => null;
  readonly #clock = new SteppedClock();
  readonly hooks = new Hooks({
    ...nodeContext,
    config: () => configOf({ onRoleChange: this.command, preSwitchover: "pause" }),
    runHook: ({ role }) => {
      this.calls.push(role);
      if (role === "primary") this.addresses.add(virtual);
      else this.addresses.delete(virtual);
      return this.duringHook();
    },
  });
  readonly #watch = new AddressWatch({
    log: nodeContext.log,
    clock: this.#clock,
    hooks: this.hooks,
    hostAddresses: async () => [...this.addresses],
    isWritable: () => this.isWritable,
    holdsLease: () => this.holdsLease,
  });

  static async primary(): Promise<Node> {
    const node = new Node();
    node.hooks.roleChanged("primary", token);
    assert.deepEqual(await node.run(60), ["primary"]);
    return node;
  }

  /** Returns the calls that have begun since the last run. */
  async run(seconds: number): Promise<string[]> {
    for (let second = 0; second < seconds; second++) {
      this.#watch.tick();
      await this.#clock.advance(1000);
    }
    return this.calls.splice(0);
  }
}

test("a lost address returns at once with one call, however often it is lost", async () => {
  const node = await Node.primary();
  for (let round = 0; round < 5; round++) {
    node.addresses.delete(virtual);
    assert.deepEqual(await node.run(1), ["primary"]);
    assert.deepEqual(await node.run(30), []);
  }
});

test("an address that is lost again before the agent has seen it returns too", async () => {
  const node = await Node.primary();
  node.addresses.delete(virtual);
  await node.run(1);
  node.addresses.delete(virtual);
  assert.deepEqual(await node.run(11), ["primary"]);
  assert(node.addresses.has(virtual));
});

test("a failing hook is repeated until it has restored the address", async () => {
  const node = await Node.primary();
  node.addresses.delete(virtual);
  node.duringHook = async () => (node.addresses.delete(virtual) ? "exited with 1" : null);
  assert.equal((await node.run(100)).length, 10);
  node.duringHook = async () => null;
  assert.deepEqual(await node.run(100), ["primary"]);
});

test("the loss of an unrelated address causes two calls, and a new address none", async () => {
  const node = await Node.primary();
  node.addresses.add("10.0.0.7");
  assert.deepEqual(await node.run(60), []);
  node.addresses.delete(other);
  assert.deepEqual(await node.run(600), ["primary", "primary"]);
});

test("the address does not return after the role has changed, or after the hook was unset", async () => {
  for (const role of ["fenced", "standby"] as const) {
    const node = await Node.primary();
    node.hooks.roleChanged(role, token);
    assert.deepEqual(await node.run(60), [role]);
  }
  const node = await Node.primary();
  node.command = "";
  node.addresses.delete(virtual);
  assert.deepEqual(await node.run(60), []);
});

test("the address does not return once the lease has ended, even before the hook was told", async () => {
  const node = await Node.primary();
  node.addresses.delete(virtual);
  node.isWritable = false;
  assert.deepEqual(await node.run(60), []);
});

test("a repetition that waits behind a slow call is dropped if the lease ends meanwhile", async () => {
  const node = await Node.primary();
  let endCall = (_: null) => {};
  node.duringHook = () => new Promise((resolve) => (endCall = resolve));
  node.hooks.repeatRole();
  assert.deepEqual(await node.run(2), ["primary"]);
  node.addresses.delete(virtual);
  await node.run(2);
  node.isWritable = false;
  endCall(null);
  assert.deepEqual(await node.run(60), []);
});

test("an address that a late call adds after a demotion is removed by one more call", async () => {
  for (const role of ["fenced", "standby"] as const) {
    const node = await Node.primary();
    node.hooks.roleChanged(role, token);
    assert.deepEqual(await node.run(10), [role]);
    node.addresses.add(virtual);
    assert.deepEqual(await node.run(1), [role]);
    assert(!node.addresses.has(virtual));
    assert.deepEqual(await node.run(60), []);
  }
});

test("an address that is added between a new agent's first call and its first tick is removed too", async () => {
  const node = new Node();
  await settle();
  node.hooks.roleChanged("standby", token);
  await settle();
  node.addresses.add(virtual);
  assert.deepEqual(await node.run(10), ["standby", "standby"]);
});

test("an address that keeps returning to a standby causes one call, and none during a promotion", async () => {
  const node = await Node.primary();
  node.hooks.roleChanged("standby", token);
  await node.run(10);
  for (const expected of [["standby"], [], []]) {
    node.addresses.add("10.0.0.7");
    assert.deepEqual(await node.run(5), expected);
    node.addresses.delete("10.0.0.7");
    assert.deepEqual(await node.run(5), []);
  }
  node.holdsLease = true;
  node.addresses.add(virtual);
  assert.deepEqual(await node.run(5), []);
});

test("an address that pre_switchover has removed stays away until the switchover is canceled", async () => {
  const node = await Node.primary();
  await node.hooks.preSwitchover(token, new AbortController().signal);
  assert.deepEqual(await node.run(60), ["switchover"]);
  node.hooks.repeatRole();
  assert.deepEqual(await node.run(60), ["primary"]);
  node.addresses.delete(virtual);
  assert.deepEqual(await node.run(1), ["primary"]);
});

test("the kernel's tables yield the host's own addresses, without those that come and go", () => {
  const routes = `Main:
  +-- 10.0.0.0/24 2 0 2
     |-- 10.0.0.0
        /24 link UNICAST
     |-- 10.0.0.1
        /32 host LOCAL
     |-- 10.0.0.100
        /32 link UNICAST
        /32 host LOCAL
     |-- 10.0.0.255
        /32 link BROADCAST
Local:
     |-- 10.0.0.1
        /32 host LOCAL
`;
  assert.deepEqual(parseIpv4(routes), [own, virtual]);
  const table = `fd000000000000000000000000000002 04 40 00 82     eth0
fd000000000000001234123412341234 04 40 00 01     eth0
fe8000000000000000fc00fffe000001 04 40 20 80     eth0
00000000000000000000000000000001 01 80 10 80       lo
`;
  assert.deepEqual(parseIpv6(table), ["fd00:0000:0000:0000:0000:0000:0000:0002"]);
});
