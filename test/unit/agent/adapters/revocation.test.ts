// Revoking a credential takes effect on open connections, and neither a damaged file nor a rollback brings it back.
import assert from "node:assert/strict";
import { once } from "node:events";
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { Agent, request } from "node:https";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { connect as connectTls } from "node:tls";
import {
  loadCredentials,
  loadHttpTls,
  loadHttpToken,
  reloadCredentials,
  reloadHttpTls,
} from "../../../../src/agent/adapters/credentials.js";
import type { AgentConfig } from "../../../../src/control/config/agent-config.js";
import { rolledBack } from "../../../../src/control/config/credentials.js";
import { createHttpServer } from "../../../../src/http/server.js";
import { StartFallback } from "../../../../src/postgres/cluster-config/fallback.js";
import { parameterFile } from "../../../../src/postgres/config/render.js";
import { encodeFrame } from "../../../../src/transport/frames.js";
import { Dialer } from "../../../../src/transport/handshake.js";
import { type PeerCredentials, rpcRequest } from "../../../../src/transport/index.js";
import { generateTokenSecret, predatesCredentials } from "../../../../src/transport/join-token.js";
import { Authority } from "../../../certificates.js";
import { waitFor } from "../../../harness/wait.js";
import { createApp } from "../../http/app.js";
import { primaryView } from "../../http/fake-view.js";
import { freePort, identity, startNode } from "../../transport/helpers.js";

const directory = mkdtempSync(join(tmpdir(), "pg_replica-revocation-"));
const [oldCa, newCa] = [new Authority(), new Authority()];
const [oldSecret, newSecret] = ["0123456789abcdef", "fedcba9876543210"];
after(() => {
  oldCa.close();
  newCa.close();
  rmSync(directory, { recursive: true });
});

const path = (name: string) => join(directory, name);
const ignore = () => undefined;

function configWith(files: Readonly<Record<string, string>>): AgentConfig {
  const names = ["secret", "tlsCert", "tlsKey", "tlsCa", "httpToken", "httpTlsCert", "httpTlsKey", "httpTlsCa"];
  for (const [name, text] of Object.entries(files)) {
    rmSync(path(name), { force: true });
    writeFileSync(path(name), text, { mode: 0o600 });
  }
  const settings = Object.fromEntries(names.map((name) => [`${name}File`, name in files ? name : ""]));
  return { ...settings, server: { pgdata: directory } } as unknown as AgentConfig;
}

test("a removed secret and CA are dropped although their files, or other ones, are unusable", async () => {
  const { cert, key } = newCa.issue("DNS:a");
  const files = { secret: `${newSecret}\n${oldSecret}\n`, tlsCert: cert, tlsKey: key, tlsCa: oldCa.ca + newCa.ca };
  const before = await loadCredentials(configWith(files));
  const config = configWith({
    ...files,
    secret: `${newSecret}\nanother-secret-of-some-length\n`,
    tlsKey: "",
    tlsCa: newCa.ca,
  });
  chmodSync(path("secret"), 0o644);
  const problems: unknown[] = [];
  const now = await reloadCredentials(config, before, (error) => problems.push(error));
  assert.deepEqual([now.secrets.map(String), now.tls, problems.length], [[newSecret], { cert, key, ca: newCa.ca }, 2]);

  for (const damage of [(file: string) => writeFileSync(file, ""), rmSync]) {
    configWith(files);
    for (const name of ["secret", "tlsCa"]) damage(path(name));
    const kept = await reloadCredentials(config, now, ignore);
    assert.deepEqual([kept.secrets, kept.tls], [now.secrets, now.tls]);
    await assert.rejects(loadCredentials(config), /secret_file/);
    await assert.rejects(loadCredentials({ ...config, secretFile: "" }), /tls_ca_file/);
  }
});

test("a client that is waiting for its answer is disconnected when its secret or CA is removed", async (t) => {
  const own = newCa.issue("DNS:n1");
  const both = { secrets: [Buffer.from(newSecret), Buffer.from(oldSecret)], tls: { ...own, ca: oldCa.ca + newCa.ca } };
  const rpcClient = { host: "127.0.0.1", secret: Buffer.from(oldSecret), tls: { ...oldCa.issue(), ca: newCa.ca } };
  for (const revoked of [{ secrets: [Buffer.from(newSecret)] }, { tls: own }]) {
    let credentials: PeerCredentials = both;
    const node = await startNode(t, 1, { credentials: () => credentials, answer: () => new Promise(ignore) });
    const waiting = rpcRequest({ ...rpcClient, port: node.port, timeoutMs: 20_000 }, { kind: "clusterInfo" });
    await waitFor("the request", () => node.rpcRequests.length === 1);
    credentials = { ...both, ...revoked };
    node.transport.credentialsChanged();
    await assert.rejects(waiting, /closed the connection before it answered/);
  }
});

test("a removed CA is not trusted by a TLS handshake in progress or by a resumed session", async (t) => {
  const own = newCa.issue("DNS:n1");
  let credentials: PeerCredentials = { secrets: [], tls: { ...own, ca: oldCa.ca + newCa.ca } };
  const node = await startNode(t, 1, { credentials: () => credentials });
  const client = { ...oldCa.issue(), ca: newCa.ca, checkServerIdentity: ignore };
  const open = (more: object = {}) =>
    connectTls({ socket: connect(node.port, "127.0.0.1"), ...client, ...more }).on("error", ignore);
  const isAnswered = (socket: ReturnType<typeof open>) =>
    new Promise((resolve) => {
      socket.write(encodeFrame(new Dialer({ self: identity(0), to: 0, secret: null, check: ignore }).hello));
      socket.on("data", () => resolve(true)).on("close", () => resolve(false));
      t.after(() => socket.destroy());
    });
  const first = open();
  const [[session], accepted] = await Promise.all([once(first, "session"), isAnswered(first)]);
  assert.equal(accepted, true);

  // The client has the server's half of the handshake, and the server does not have the client's certificate yet.
  const late = open();
  late.once("secureConnect", () => {
    credentials = { secrets: [], tls: own };
    node.transport.credentialsChanged();
  });
  assert.equal(await isAnswered(late), false);
  assert.equal(await isAnswered(open({ session })), false);
});

test("an event stream ends when its token is replaced, emptied or deleted, or when reads become protected", async () => {
  const config = configWith({ httpToken: oldSecret });
  let isProtected = true;
  const writes = { isConfigured: () => true, token: () => loadHttpToken(config), command: async () => null };
  const app = createApp({ view: primaryView, protectReads: () => isProtected, onRequestError: assert.fail, writes });
  const stream = async (token: string) => {
    const response = await app.request("/events", { headers: { Authorization: `Bearer ${token}` } });
    assert.equal(response.status, 200);
    return { ended: response.text() };
  };
  const token = path("httpToken");
  for (const revoke of [() => writeFileSync(token, newSecret), () => writeFileSync(token, ""), () => rmSync(token)]) {
    configWith({ httpToken: oldSecret });
    const { ended } = await stream(oldSecret);
    revoke();
    assert.match(await ended, /event: state/);
  }
  isProtected = false;
  const { ended } = await stream("none");
  isProtected = true;
  assert.match(await ended, /event: state/);
});

test("a client certificate stops working on a kept-alive connection when its CA file is changed or deleted", async (t) => {
  const { cert, key } = newCa.issue("IP:127.0.0.1");
  const files = { httpTlsCert: cert, httpTlsKey: key, httpTlsCa: oldCa.ca };
  const port = await freePort();
  const server = createHttpServer({
    host: "127.0.0.1",
    port,
    view: primaryView,
    protectReads: () => true,
    onRequestError: assert.fail,
    tls: { cert, key },
  });
  await server.start();
  t.after(() => server.stop());
  const agent = new Agent({ ...oldCa.issue("DNS:operator"), ca: newCa.ca, keepAlive: true });
  const ask = () =>
    new Promise((resolve, reject) => {
      const call = request({ host: "127.0.0.1", port, path: "/cluster", agent }, (response) =>
        response.resume().on("end", () => resolve(response.statusCode)),
      );
      call.on("error", reject).end();
    });
  // The first request may meet the connection that the server has closed.
  const status = () => ask().catch(ask);
  const ca = path("httpTlsCa");
  const revocations = [
    () => writeFileSync(ca, ""),
    () => rmSync(ca),
    () => configWith({ ...files, httpTlsKey: "damaged", httpTlsCa: newCa.ca }),
  ];
  for (const revoke of revocations) {
    const config = configWith(files);
    const trusting = (await loadHttpTls(config)) ?? assert.fail();
    server.renewTls(trusting);
    assert.equal(await status(), 200);
    revoke();
    server.renewTls((await reloadHttpTls(config, trusting, ignore)) ?? assert.fail());
    assert.equal(await status(), 403);
  }
});

test("a join token ends with the secret and the CA file that it was created under", () => {
  const [old, next] = [Buffer.from(oldSecret), Buffer.from(newSecret)];
  const token = generateTokenSecret({ secrets: [old, next], caHash: "ca" });
  assert.match(token, /^[0-9a-f]{40}$/);
  assert.equal(predatesCredentials(token, { secrets: [next, old], caHash: "ca" }), false);
  assert.equal(predatesCredentials(token, { secrets: [next], caHash: "ca" }), true);
  assert.equal(predatesCredentials(token, { secrets: [old], caHash: "other" }), true);
  assert.equal(predatesCredentials("0".repeat(40), { secrets: [next], caHash: "ca" }), true);
});

test("neither a rollback nor the fallback after failed starts restores a token file or drops a revocation list", async () => {
  const earlier = { shared_buffers: "1GB", "pg_replica.http_token_file": "old" };
  const current = { shared_buffers: "2GB", "pg_replica.http_token_file": "new", ssl_crl_file: "crl" };
  const nodes = { a: { parameters: { "pg_replica.http_config_token_file": "own" } } };
  assert.deepEqual(
    rolledBack(
      { postgresql: { parameters: earlier }, nodes: { b: nodes.a } },
      { postgresql: { parameters: current }, nodes },
    ),
    { postgresql: { parameters: { ...current, shared_buffers: "1GB" } }, nodes },
  );

  const fallback = new StartFallback(path("postgresql.conf"));
  await fallback.installing(earlier, () => true, "first");
  await fallback.started("second");
  await fallback.installing(current, () => true, "second");
  await fallback.starting();
  await fallback.starting();
  assert.deepEqual(await fallback.starting(), ["shared_buffers"]);
  assert.match(readFileSync(parameterFile(path("postgresql.conf")), "utf8"), /'new'.*'1GB'.*'crl'/s);
});
