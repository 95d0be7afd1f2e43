import assert from "node:assert/strict";
import { test } from "node:test";
import { CommandError } from "../../../src/agent/errors.js";
import type { NodeView } from "../../../src/control/view/node-view.js";
import { createApp } from "./app.js";
import { fakeMember, primaryView, standbyView } from "./fake-view.js";

const token = "0123456789abcdef0123456789abcdef";
const bearer = { Authorization: `Bearer ${token}` };

interface Setup {
  readonly view?: () => NodeView;
  readonly token?: () => Promise<string | null>;
  readonly command?: (name: string, args: Readonly<Record<string, unknown>>) => Promise<unknown>;
}

function setup({ view = standbyView, ...options }: Setup = {}) {
  const commands: Array<[string, Readonly<Record<string, unknown>>]> = [];
  const app = createApp({
    view: () => view(),
    onRequestError: assert.fail,
    writes: {
      isConfigured: () => true,
      token: options.token ?? (() => Promise.resolve(token)),
      command: async (name, args) => {
        commands.push([name, args]);
        return options.command === undefined ? `${name} done` : options.command(name, args);
      },
      resultTimeoutMs: 200,
    },
  });
  const send = async (path: string, body?: unknown, headers: Record<string, string> = bearer, method = "POST") => {
    const init = body === undefined ? {} : { body: typeof body === "string" ? body : JSON.stringify(body) };
    const response = await app.request(`http://10.0.0.2:8008${path}`, { method, headers, ...init });
    return { status: response.status, text: (await response.text()).trim(), headers: response.headers };
  };
  return { send, commands };
}

test("without a configured token every write is refused and says what to set", async () => {
  const { send, commands } = setup({ token: () => Promise.resolve(null) });
  for (const path of ["/switchover", "/failover", "/pause", "/resume"]) {
    const { status, text } = await send(path, {}, bearer);
    assert.equal(status, 403, path);
    assert.match(text, /pg_replica\.http_token_file/);
  }
  assert.equal((await send("/config", { pause: true }, bearer, "PATCH")).status, 403);
  assert.deepEqual(commands, []);
});

test("a change that arrives after its Start-Before is refused", async () => {
  const { send, commands } = setup();
  const pause = (deadline: number | string) => send("/pause", {}, { ...bearer, "Start-Before": String(deadline) });
  const late = await pause(Date.now() - 1);
  assert.equal(late.status, 412);
  assert.match(late.text, /arrived too late, and nothing was changed/);
  assert.equal((await pause("soon")).status, 400);
  assert.deepEqual(commands, []);
  assert.equal((await pause(Date.now() + 3_600_000)).status, 200);
});

test("an HTTP app without write handlers refuses writes", async () => {
  const app = createApp({ view: primaryView, onRequestError: assert.fail });
  assert.equal((await app.request("/pause", { method: "POST", headers: bearer })).status, 403);
});

test("a write requires the token, as a Bearer token or a Basic password", async () => {
  const basic = (text: string) => ({ Authorization: `Basic ${Buffer.from(text).toString("base64")}` });
  const { send, commands } = setup();
  const wrong: Array<Record<string, string>> = [
    {},
    { Authorization: token },
    { Authorization: "Bearer " },
    { Authorization: `Bearer ${token}x` },
    { Authorization: `Bearer ${token.slice(1)}` },
    { Authorization: `Digest ${token}` },
    basic(`${token}:`),
    basic(token),
    basic(`admin:${token} `),
  ];
  for (const headers of wrong) {
    const { status, headers: answer } = await send("/pause", {}, headers);
    assert.equal(status, 401, JSON.stringify(headers));
    assert.match(answer.get("www-authenticate") ?? "", /^Bearer /);
  }
  assert.deepEqual(commands, []);
  for (const headers of [bearer, { Authorization: `bearer ${token}` }, basic(`admin:${token}`), basic(`:${token}`)]) {
    assert.equal((await send("/pause", {}, headers)).status, 200);
  }
  assert.equal(commands.length, 4);
});

test("an unusable token file rejects writes without revealing its path", async () => {
  const { send } = setup({ token: () => Promise.reject(new Error("/etc/secret has mode 644")) });
  const { status, text } = await send("/pause", {});
  assert.equal(status, 503);
  assert.doesNotMatch(text, /etc/);
});

test("a cross-origin request is refused even with the token", async () => {
  const { send, commands } = setup();
  const from = (origin: string) => send("/pause", {}, { ...bearer, Origin: origin, Host: "10.0.0.2:8008" });
  assert.equal((await from("http://evil.example")).status, 403);
  assert.equal((await from("null")).status, 403);
  assert.equal((await from("http://10.0.0.2:8008")).status, 200);
  assert.equal(commands.length, 1);
});

test("invalid bodies change nothing", async () => {
  const { send, commands } = setup();
  const bad: Array<[string, unknown]> = [
    ["/switchover", "{"],
    ["/switchover", "[]"],
    ["/switchover", {}],
    ["/switchover", { candidate: "b" }],
    ["/switchover", { leader: "a", candidat: "b" }],
    ["/switchover", { leader: 1 }],
    ["/switchover", { leader: "a", candidate: "a" }],
    ["/switchover", { leader: "x".repeat(64) }],
    ["/failover", {}],
    ["/failover", { candidate: "b", allow_data_loss: "yes" }],
    ["/pause", { now: true }],
  ];
  for (const [path, body] of bad) {
    const { status, text } = await send(path, body);
    assert.equal(status, 400, `${path} ${JSON.stringify(body)}: ${text}`);
  }
  assert.equal((await send("/switchover", `{"leader":"${"a".repeat(9000)}"}`)).status, 413);
  assert.equal((await send("/config", { ttl: 20 }, bearer, "PATCH")).status, 403);
  assert.deepEqual(commands, []);
});

test("an invalid body is described in plain words", async () => {
  const { send } = setup();
  const cases: Array<[unknown, RegExp]> = [
    [{ leder: "a" }, /^unrecognized field "leder"; this request takes leader, candidate/],
    [{ leader: ["a"] }, /^field "leader" must be a string$/],
    [{ leader: "a", candidate: "b", member: "c" }, /name different nodes/],
    ["{'leader': 'a'}", /double quotes/],
    ['{"leader": "a",}', /trailing comma/],
    ["leader=a", /form data/],
    ["[]", /must be a JSON object/],
  ];
  for (const [body, expected] of cases)
    assert.match(JSON.parse((await send("/switchover", body)).text).message, expected);
});

test("Patroni's spellings of a request have the same effect as the plain one", async () => {
  const effect = async (path: string, body: unknown) => {
    const { send, commands } = setup({ view: primaryView });
    await send(path, body);
    assert.equal(commands.length, 1, JSON.stringify(body));
    return commands;
  };
  const cases: Array<[string, unknown, unknown]> = [
    ["/switchover", { leader: "a" }, { leader: "a", candidate: "", scheduled_at: "" }],
    ["/switchover", { leader: "a" }, '\uFEFF{"leader": "a", "candidate": null}\r\n'],
    ["/failover", { candidate: "b" }, { leader: "", member: "b" }],
    ["/reinitialize", {}, { force: "True", from_leader: false }],
  ];
  for (const [path, plain, variant] of cases) assert.deepEqual(await effect(path, variant), await effect(path, plain));
});

test("only discard_unlogged lets a switchover empty unlogged tables", async () => {
  const { send, commands } = setup({ view: primaryView });
  for (const when of [{}, { scheduled_at: "2030-01-31T03:00:00Z" }]) {
    await send("/switchover", { leader: "a", force: true, ...when });
    await send("/switchover", { leader: "a", discard_unlogged: true, ...when });
  }
  assert.deepEqual(
    commands.map(([, args]) => args.warned),
    [undefined, true, undefined, true],
  );
  assert.equal((await send("/switchover", { leader: "a", discard_unlogged: "false" })).status, 400);
});

test("pause and resume work through their own paths and as patronictl sends them", async () => {
  const { send, commands } = setup();
  assert.deepEqual(await send("/pause").then(({ status, text }) => [status, text]), [200, "pause done"]);
  await send("/resume");
  assert.equal(JSON.parse((await send("/config", { pause: true }, bearer, "PATCH")).text).pause, true);
  assert.equal(JSON.parse((await send("/config", { pause: null }, bearer, "PATCH")).text).pause, false);
  assert.deepEqual(
    commands.map(([name]) => name),
    ["pause", "resume", "pause", "resume"],
  );
});

test("a switchover answers when the new primary is open", async () => {
  let now = standbyView();
  const { send, commands } = setup({
    view: () => now,
    command: async () => {
      setTimeout(() => {
        now = standbyView({ primary: "b", token: { term: 5, index: 30 }, members: switched });
      }, 20);
      return "switchover from a to b started";
    },
  });
  const switched = [fakeMember(1, "a", { role: "standby" }), fakeMember(2, "b", { role: "primary" })];
  const { status, text } = await send("/switchover", { leader: "a", candidate: "b" });
  assert.deepEqual([status, text], [200, 'Successfully switched over to "b"']);
  assert.deepEqual(commands, [["failover", { target: "b", from: "a", planned: true, allow_data_loss: false }]]);
});

test("the primary answers a switchover request at once, because its agent exits with its server", async () => {
  const { send } = setup({ view: primaryView, command: () => Promise.resolve("switchover from a to b started") });
  const { status, text } = await send("/switchover", { leader: "a", candidate: "b" });
  assert.equal(status, 202);
  assert.match(text, /switchover from a to b started/);
});

test("a switchover does not time out while the promotion advances", async () => {
  let now = standbyView();
  let polls = 0;
  const members = [fakeMember(1, "a", { role: "standby" }), fakeMember(2, "b", { role: "primary" })];
  const opened = standbyView({ primary: "b", token: { term: 9, index: 99 }, members });
  const { send } = setup({
    view: () => (++polls > 10 ? opened : now),
    command: async () => {
      now = standbyView({ phase: "granted", promotionAdvances: true });
      return "started";
    },
  });
  assert.equal((await send("/switchover", { leader: "a" })).status, 200);
});

test("a switchover that is canceled or times out returns 503 with the reason", async () => {
  const before = standbyView();
  let now = before;
  const { send } = setup({ view: () => now });
  const late = await send("/switchover", { leader: "a" });
  assert.equal(late.status, 503);
  assert.match(late.text, /has not finished/);
  const cancelled = setup({
    view: () => now,
    command: async () => {
      const entry = { index: 60, atMs: 0, kind: "cancelHandover", token: null, node: "a", text: "It took too long." };
      now = standbyView({ history: [...before.history, entry] });
      return "started";
    },
  });
  const given = await cancelled.send("/switchover", { leader: "a" });
  assert.deepEqual([given.status, given.text], [503, "the switchover was canceled: It took too long."]);
});

test("the cluster's refusals have Patroni's codes", async () => {
  const codes: Record<string, number> = {
    "unknown-node": 412,
    "not-electable": 412,
    "is-primary": 412,
    "other-primary": 412,
    "no-primary": 412,
    "no-candidate": 412,
    "in-progress": 409,
    stale: 409,
    "no-leader": 503,
    starting: 503,
    timeout: 503,
  };
  for (const [code, status] of Object.entries(codes)) {
    const { send } = setup({ command: () => Promise.reject(new CommandError(code, "why", "what to do")) });
    const answer = await send("/failover", { candidate: "b" });
    assert.equal(answer.status, status, code);
    assert.deepEqual(JSON.parse(answer.text), { error: code, message: "why", hint: "what to do" });
  }
});

test("a wrong method gets the list of allowed methods", async () => {
  const { send } = setup();
  const { status, headers } = await send("/switchover", undefined, bearer, "PUT");
  assert.equal(status, 405);
  assert.equal(headers.get("allow"), "POST, DELETE");
  assert.equal((await send("/config", {}, bearer, "POST")).headers.get("allow"), "GET, HEAD, OPTIONS, PATCH, PUT");
  assert.equal((await send("/restart", {}, bearer, "PUT")).status, 405);
});

test("a switchover can be scheduled, and canceled with DELETE", async () => {
  const { send, commands } = setup();
  const at = "2030-01-01T04:00:00+01:00";
  const ordered = await send("/switchover", { leader: "a", candidate: "b", scheduled_at: at });
  assert.deepEqual([ordered.status, ordered.text], [202, "Switchover scheduled"]);
  assert.deepEqual(commands.pop(), ["schedule", { from: "a", target: "b", at }]);
  assert.equal((await send("/switchover", undefined, bearer, "DELETE")).status, 200);
  assert.deepEqual(commands.pop(), ["unschedule", {}]);
  assert.equal((await send("/failover", { candidate: "b", scheduled_at: at })).status, 400);
  assert.deepEqual(commands, []);
});

for (const [code, method, status] of [
  ["past", "POST", 422],
  ["bad-time", "POST", 422],
  ["no-zone", "POST", 400],
  ["already-scheduled", "POST", 409],
  ["not-scheduled", "DELETE", 404],
] as const) {
  test(`a refusal with ${code} of a scheduled switchover is ${status}`, async () => {
    const { send } = setup({ command: () => Promise.reject(new CommandError(code, "why", "")) });
    const body = method === "POST" ? { leader: "a", scheduled_at: "2030-01-01T04:00Z" } : undefined;
    assert.equal((await send("/switchover", body, bearer, method)).status, status);
  });
}

test("restart, reload and reinitialize are asked of the node itself, with Patroni's codes", async () => {
  const { send, commands } = setup();
  assert.equal((await send("/restart", {})).status, 202);
  assert.equal((await send("/reload")).status, 202);
  const { status, text } = await send("/reinitialize", { force: true });
  assert.deepEqual([status, text], [200, "reinitialize started"]);
  assert.deepEqual(commands, [
    ["restart", { node: "b", inPlace: false }],
    ["reload", { node: "b" }],
    ["reinit", { node: "b" }],
  ]);
  const primary = setup({
    view: primaryView,
    command: () => Promise.reject(new CommandError("is-primary", "a is the primary", "")),
  });
  for (const path of ["/restart", "/reinitialize"]) assert.equal((await primary.send(path, {})).status, 503, path);
  assert.equal((await setup().send("/restart", {}, {})).status, 401);
});

test("the conditions, timeout and schedule of a restart are passed to the agent", async () => {
  const { send, commands } = setup();
  for (const body of [{ role: "witch" }, { timeout: 0 }, { timeout: "soon" }, { postgres_version: "new" }]) {
    assert.equal((await send("/restart", body)).status, 400, JSON.stringify(body));
  }
  await send("/restart", { restart_pending: true, role: "master", postgres_version: "15.19", timeout: "2min" });
  await send("/restart", { schedule: "2030-01-01T04:00Z", timeout: 30 });
  assert.deepEqual(commands, [
    [
      "restart",
      { node: "b", inPlace: true, pendingOnly: true, role: "primary", olderThan: "15.19", timeoutMs: 120_000 },
    ],
    ["scheduleRestart", { node: "b", inPlace: true, timeoutMs: 30_000, at: "2030-01-01T04:00Z" }],
  ]);
});

test("each request runs its commands as the kind of caller that its credentials identify", async () => {
  const calls: string[] = [];
  const configToken = "the-token-for-the-configuration";
  const app = createApp({
    view: () => ({ ...standbyView(), configVersion: 1 }),
    onRequestError: assert.fail,
    writes: {
      isConfigured: () => true,
      token: () => Promise.resolve(token),
      configToken: () => Promise.resolve(configToken),
      command: async (name, _args, caller) => {
        calls.push(`${name} by ${caller}`);
        return { version: 1, document: {} };
      },
    },
  });
  const admin = { authorization: `Bearer ${configToken}` };
  for (const [method, path, headers, body, expected] of [
    ["GET", "/config", {}, null, ["publicConfig by httpReader"]],
    ["GET", "/config", admin, null, ["configGet by httpAdmin"]],
    ["POST", "/pause", bearer, {}, ["pause by httpOperator"]],
    ["POST", "/pause", admin, {}, []],
    ["PATCH", "/config", bearer, { pause: true }, ["pause by httpOperator", "publicConfig by httpOperator"]],
    ["PATCH", "/config", admin, { pause: true }, ["pause by httpAdmin", "configGet by httpAdmin"]],
    ["POST", "/pooler", bearer, { name: "p", revision: "", state: "down" }, ["pooler by httpPooler"]],
  ] as const) {
    await app.request(`http://10.0.0.2:8008${path}`, { method, headers, body: body && JSON.stringify(body) });
    assert.deepEqual(calls.splice(0), expected, `${method} ${path}`);
  }
});

test("a change of the configuration returns its warnings in a header", async () => {
  const warnings = ['node "b": proxy \u00e4 refuses\nclients', "another"];
  const app = createApp({
    view: () => ({ ...standbyView(), configVersion: 1 }),
    onRequestError: assert.fail,
    writes: {
      isConfigured: () => true,
      token: () => Promise.resolve(null),
      configToken: () => Promise.resolve(token),
      command: async (name) => (name === "configChange" ? { version: 2, warnings } : { version: 1, document: {} }),
    },
  });
  const body = JSON.stringify({ postgresql: { pg_hba: ["host all all all reject"] } });
  const { status, headers } = await app.request("/config", { method: "PATCH", headers: bearer, body });
  assert.equal(status, 200);
  assert.equal(headers.get("warning"), '299 - "node \\"b\\": proxy ? refuses?clients", 299 - "another"');
});
