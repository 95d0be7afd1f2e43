import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";
import * as v from "valibot";
import { dispatch, type Receiver } from "../../../../src/agent/api/dispatch.js";
import type { CommandName } from "../../../../src/agent/api/table.js";
import { CommandError } from "../../../../src/agent/errors.js";
import type { Caller, CallerKind } from "../../../../src/agent/requests/access.js";
import { command } from "../../../../src/agent/requests/command.js";
import { noArgs } from "../../../../src/agent/requests/schemas.js";
import { steadyCluster } from "../../control/fixtures.js";
import { commands } from "../commands/all-commands.js";
import { fakeContext, runCommand } from "../commands/fake-context.js";

/** `sqlGrantee` is not a superuser, and may execute pg_replica._call(). */
type Who = CallerKind | "sqlGrantee";

const trusted: readonly Who[] = ["agent", "socket", "peer"];
const admins: readonly Who[] = [...trusted, "httpAdmin"];
const operators: readonly Who[] = [...admins, "httpOperator"];
const readers: readonly Who[] = [...operators, "httpReader", "anonymousPeer"];

/** Who may run each command. Everyone else must be refused. */
const allowed: Readonly<Record<CommandName, readonly Who[]>> = {
  status: [...readers, "sqlGrantee"],
  members: [...readers, "sqlGrantee"],
  view: [...readers, "sqlGrantee"],
  nodeView: [...readers, "sqlGrantee"],
  history: [...readers, "sqlGrantee"],
  readiness: [...readers, "sqlGrantee"],
  revisions: [...readers, "sqlGrantee"],
  check: readers,
  preflight: readers,
  awaitSwitchover: readers,
  unloggedBytes: readers,
  unloggedWarning: readers,
  previewRestart: readers,
  pendingRestart: readers,
  awaitConfig: readers,
  publicConfig: readers,
  profile: readers,
  clusterRole: readers,
  hasPoolerLookup: readers,
  poolerLookups: readers,
  listTokens: readers,

  failover: [...operators, "sqlGrantee"],
  schedule: [...operators, "sqlGrantee"],
  unschedule: [...operators, "sqlGrantee"],
  pause: [...operators, "sqlGrantee"],
  resume: [...operators, "sqlGrantee"],
  add: [...operators, "sqlGrantee"],
  join: [...operators, "sqlGrantee"],
  remove: [...operators, "sqlGrantee"],
  maintenance: [...operators, "sqlGrantee"],
  reload: [...operators, "sqlGrantee"],
  reinit: [...operators, "sqlGrantee"],
  restart: [...operators, "sqlGrantee"],
  cancelSwitchover: operators,
  scheduleRestart: operators,
  unscheduleRestart: operators,
  startOperation: operators,
  cancelOperation: operators,
  checkSpace: operators,
  lookAtSpace: operators,
  dryRun: operators,
  inspectArchiving: operators,
  startBackup: operators,
  cancelBackup: operators,
  listBackups: operators,
  archiveNow: operators,

  runTask: admins,
  readForComparison: admins,
  recordDifferences: admins,
  checkUpgrade: admins,
  upgradeParcel: admins,
  probeRepository: admins,
  surveyRepository: admins,
  setRepository: admins,
  getRepository: admins,
  planRestore: admins,
  archiveWal: admins,
  ownRoles: admins,
  configGet: admins,
  configChange: admins,
  configValidate: admins,
  configInherited: admins,
  demoteCluster: admins,
  promoteCluster: admins,
  setUpstream: admins,
  admitPooler: admins,
  revokePooler: admins,
  createToken: admins,
  revokeToken: admins,
  signCertificate: admins,
  renewCertificate: admins,
  inheritedConfig: admins,
  rotationStatus: admins,
  rotationStep: admins,
  confirmRotation: admins,
  dismissRotation: admins,
  newCredentials: admins,
  secretInUse: admins,
  roleVerifiers: admins,
  securingStatus: admins,
  securingStep: admins,
  firstCredentials: admins,

  pooler: [...trusted, "anonymousPeer", "httpPooler"],
  enroll: [...trusted, "anonymousPeer", "applicant"],
};

/** The error code with which each caller is refused. */
const refusals: Readonly<Record<Who, string>> = {
  agent: "never refused",
  socket: "never refused",
  peer: "never refused",
  anonymousPeer: "not-authenticated",
  applicant: "not-privileged",
  httpReader: "not-privileged",
  httpOperator: "not-privileged",
  httpAdmin: "not-privileged",
  httpPooler: "not-privileged",
  sqlGrantee: "must be superuser",
};

const names = Object.keys(commands) as CommandName[];

const grantableInC: readonly string[] = readdirSync("extension", { recursive: true, encoding: "utf8" })
  .filter((file) => file.endsWith(".c"))
  .flatMap((file) => /grantable\[\] = \{(.*?)\}/s.exec(readFileSync(`extension/${file}`, "utf8"))?.[1] ?? [])
  .flatMap((list) => JSON.parse(`[${list}]`));

/** It has not joined a cluster, so a command that passes the access checks ends with "starting". */
const agent: Receiver = {
  commandTarget: null,
  invite: () => Promise.reject(new CommandError("starting", "invited")),
};

function codeOf(answer: Promise<unknown>): Promise<string> {
  return answer.then(
    () => "succeeded",
    (error: CommandError) => (error.code === "starting" ? "allowed" : error.code),
  );
}

async function attempt(who: Who, name: string): Promise<string> {
  if (who === "sqlGrantee") return grantableInC.includes(name) ? attempt("socket", name) : "must be superuser";
  const caller: Caller =
    who === "peer" || who === "anonymousPeer" ? { kind: who, certifies: () => true } : { kind: who };
  return codeOf(dispatch(agent, caller, name, {}));
}

test("every command is allowed to exactly the expected callers", async () => {
  assert.deepEqual(names.toSorted(), Object.keys(allowed).toSorted());
  for (const name of names) {
    for (const who of Object.keys(refusals) as Who[]) {
      assert.equal(
        await attempt(who, name),
        allowed[name].includes(who) ? "allowed" : refusals[who],
        `${name} by ${who}`,
      );
    }
  }
});

test("the extension lists exactly the commands that the table marks as grantable, and none needs admin", () => {
  const grantable = names.filter((name) => commands[name].grantable);
  assert.deepEqual(grantableInC.toSorted(), grantable.toSorted());
  for (const name of grantable) assert.notEqual(commands[name].permission, "admin", name);
});

test("an entry does not compile without a permission, or as an admin command with a grant or a dry run", () => {
  const entry = { args: noArgs, result: v.null(), runsOn: "receiver", run: () => null } as const;
  assert.equal(command({ ...entry, permission: "admin" }).permission, "admin");
  // @ts-expect-error
  command(entry);
  // @ts-expect-error
  command({ ...entry, permission: "admin", grantable: true });
  // @ts-expect-error
  command({ ...entry, permission: "admin", hasDryRun: true });
});

test("a peer can have a certificate signed only for the node that it holds one for", async () => {
  const peer: Caller = { kind: "peer", certifies: (name) => name === "w" };
  assert.equal(await codeOf(dispatch(agent, peer, "signCertificate", { node: "w" })), "allowed");
  assert.equal(await codeOf(dispatch(agent, peer, "signCertificate", { node: "a" })), "wrong-certificate");
});

test("an unknown command is refused, even if it names a property of every object", async () => {
  const member = { ...agent, commandTarget: {} } as Receiver;
  for (const name of ["drop", "constructor", "__proto__"]) {
    const refusal = { code: "unknown-command", message: `unknown command "${name}"`, sqlstate: "22023" };
    await assert.rejects(dispatch(member, { kind: "socket" }, name, {}), refusal);
    const { context } = fakeContext(steadyCluster());
    await assert.rejects(runCommand(context, "dryRun", { command: name }), { code: "unknown-command" });
  }
});

test("a command for another node is forwarded with its input unparsed", async () => {
  const forwarded = names.filter((name) => commands[name].runsOn === "namedNode");
  const restarts = [
    "restart",
    "previewRestart",
    "pendingRestart",
    "scheduleRestart",
    "unscheduleRestart",
    "runTask",
    "checkUpgrade",
    "readForComparison",
    "recordDifferences",
    "planRestore",
    "archiveWal",
    "ownRoles",
    "inspectArchiving",
    "probeRepository",
    "surveyRepository",
    "listBackups",
    "archiveNow",
    "rotationStatus",
    "rotationStep",
    "securingStatus",
    "securingStep",
  ];
  assert.deepEqual(new Set(forwarded), new Set(["nodeView", "reload", "reinit", ...restarts]));
  for (const name of forwarded) {
    const { context, asked } = fakeContext(steadyCluster());
    const input = { node: "b", inPlace: "invalid", newer: 1 };
    assert.equal(await runCommand(context, name, input), "the answer of b");
    assert.deepEqual(asked, [["b", name, input]]);
  }
});

test("an invalid argument is refused with the command's own code and message", async () => {
  const digest = "0".repeat(64);
  const node = { selfName: "a", host: { provisioner: () => ({}) } };
  for (const [name, args, code, message] of [
    ["restart", { node: "a", timeoutMs: 0 }, "bad-request", 'invalid value for restart option "timeoutMs"'],
    ["configGet", { version: -1 }, "bad-request", 'invalid argument "version"'],
    ["configChange", { pacth: {} }, "bad-request", 'invalid argument "pacth"'],
    ["createToken", { uses: 0, ttl: 1 }, "bad-request", 'invalid argument "uses"'],
    ["admitPooler", { digest }, "bad-pooler", "a proxy needs a key digest and a list of roles"],
    ["admitPooler", { digest, users: [] }, "bad-pooler", "a proxy needs a SCRAM secret for its lookup role"],
    ["failover", { target: 5 }, "unknown-node", 'there is no node "5"'],
    ["reload", {}, "no-node", "no node was named"],
  ] as const) {
    const { context } = fakeContext(steadyCluster());
    await assert.rejects(runCommand(context, name, args, node), { code, message, sqlstate: "22023" });
  }
});

test("a flag that is not a Boolean counts as absent", async () => {
  const { context, submitted } = fakeContext(steadyCluster());
  await runCommand(context, "failover", { target: "b", allow_data_loss: "true", force: 1, from: null });
  assert.deepEqual(
    submitted.map((body) => [body.type, "drain" in body]),
    [["handover", false]],
  );
});

test("a node that setup did not create says so before it checks the arguments", async () => {
  const node = { selfName: "a", host: { provisioner: () => null } };
  const { context } = fakeContext(steadyCluster());
  for (const name of [
    "createToken",
    "listTokens",
    "revokeToken",
    "enroll",
    "signCertificate",
    "renewCertificate",
    "inheritedConfig",
  ] as const) {
    await assert.rejects(runCommand(context, name, {}, node), { code: "not-provisioned" });
  }
});

test("every operation but a rolling restart needs the admin permission", async () => {
  for (const kind of ["majorUpgrade", "restore", "rotation"]) {
    const input = { plan: { kind } };
    assert.equal(await codeOf(dispatch(agent, { kind: "socket" }, "startOperation", input)), "allowed");
    assert.equal(await codeOf(dispatch(agent, { kind: "httpOperator" }, "startOperation", input)), "not-privileged");
  }
  const restart = { plan: { kind: "rollingRestart" } };
  assert.equal(await codeOf(dispatch(agent, { kind: "httpOperator" }, "startOperation", restart)), "allowed");
});
