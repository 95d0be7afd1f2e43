// What a controller sends to, and believes of, whoever answers at a node's address.
import "../../../support/features.js";
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { generateKeyPairSync, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { type AddressInfo, connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { text } from "node:stream/consumers";
import { after, type TestContext, test } from "node:test";
import { freePort } from "../../../../src/cli/demo/free-ports.js";
import type { ControllerSettings } from "../../../../src/features/proxy/cli/directory/files.js";
import { findRoute, pollRoute, routePoller } from "../../../../src/features/proxy/cli/nodes/route-client.js";
import { type Route, routeExpiryMs } from "../../../../src/features/proxy/state/route.js";
import { memberServerName } from "../../../../src/http/member-tls.js";
import { createHttpServer, type HttpServerOptions } from "../../../../src/http/server.js";
import type { TlsFiles } from "../../../../src/transport/credentials.js";
import { endorse, isSuccessor } from "../../../../src/transport/endorsement.js";
import { createAuthority, createRequest, generateKey, issueCertificate } from "../../../../src/transport/pki.js";
import { primaryView } from "../../http/fake-view.js";

const directory = mkdtempSync(join(tmpdir(), "pg_replica-members-"));
after(() => rmSync(directory, { recursive: true }));
let files = 0;
function save(text: string): string {
  const file = join(directory, String(files++));
  writeFileSync(file, text);
  return file;
}

type Authority = { pem: string; key: string };

async function authority(former?: Authority): Promise<Authority> {
  const key = generateKey();
  const endorsements = former && endorse(new X509Certificate(former.pem), former.key, key);
  return { pem: await createAuthority(save(key), endorsements), key };
}

function companyAuthority(): Authority {
  const key = generateKey();
  return { key, pem: String(execFileSync("openssl", ["req", "-x509", "-key", save(key), "-subj", "/CN=company"])) };
}

async function certify(
  { pem, key: caKey }: Authority,
  name: string,
  host = "10.0.0.1",
  key = generateKey(),
): Promise<TlsFiles> {
  const issuer = { ca: save(pem), caKey: save(caKey) };
  return { ca: pem, key, cert: await issueCertificate(issuer, await createRequest(save(key)), { name, host }) };
}

const route: Route = {
  revision: "1",
  token: { term: 1, index: 1 },
  applied: 1,
  fromHolder: true,
  status: "open",
  primary: null,
  servers: [],
  agents: ["http://127.0.0.1:1"],
};
const report = { name: "web:6432", revision: "", state: "serving" } as const;

async function startNode(t: TestContext, tls: TlsFiles | null, more: Partial<HttpServerOptions> = {}) {
  const port = await freePort();
  const polls: Array<Record<string, unknown>> = [];
  const command = async (_: string, args: Record<string, unknown>) => polls.push(args) && route;
  const writes = { isConfigured: () => false, token: async () => null, command };
  const options = { host: "127.0.0.1", port, view: primaryView, writes, onRequestError: assert.fail };
  const server = createHttpServer({ ...options, memberTls: () => tls, ...more });
  await server.start();
  t.after(() => server.stop());
  return { port, polls, url: `${more.tls ? "https" : "http"}://127.0.0.1:${port}` };
}

const trusting = ({ pem }: Authority, url: string) => ({
  port: 6432,
  key: "5ec2e7",
  agents: [url],
  trust: { ca: pem, members: ["db1", "db2"], coversServers: true },
});

async function statusOf(request: http.ClientRequest): Promise<number> {
  const [response] = await once(request, "response");
  return response.resume().statusCode;
}

const ours = await authority();

test("one port serves a verifying controller, an older controller and a health check", async (t) => {
  const { url, polls } = await startNode(t, await certify(ours, "db1"));
  const settings = trusting(ours, url);
  for (let poll = 0; poll < 2; poll++) assert.deepEqual(await pollRoute(url, settings, report), route);
  assert.deepEqual(await pollRoute(url, { ...settings, trust: undefined }, report), route);
  assert.deepEqual(
    polls.map(({ isPlain }) => isPlain),
    [false, false, true],
  );
  assert.equal(await statusOf(http.get(`${url}/primary`)), 200);
});

test("clients that stall after their first byte hold up nobody, and a slow one is answered", async (t) => {
  const { url, port } = await startNode(t, await certify(ours, "db1"));
  const sendFirstByte = (byte: string) => {
    const socket = connect(port, "127.0.0.1").on("error", () => {});
    t.after(() => socket.destroy());
    socket.write(byte);
    return socket;
  };
  for (let count = 0; count < 5; count++) sendFirstByte("\x16");
  const slow = sendFirstByte("G");
  assert.deepEqual(await pollRoute(url, trusting(ours, url), report), route);
  assert.match(await text(slow.end("ET /primary HTTP/1.0\r\n\r\n")), /^HTTP\/1.1 200/);
});

test("an HTTPS port keeps its own certificate for others, and a member's certificate authorizes nothing there", async (t) => {
  const [member, company] = [await certify(ours, "db1"), companyAuthority()];
  const tls = await certify(company, "web", "127.0.0.1");
  const { url } = await startNode(t, member, { tls, protectReads: () => true });
  assert.deepEqual(await pollRoute(url, trusting(ours, url), report), route);
  assert.equal(await statusOf(https.get(`${url}/cluster`, tls)), 200);
  const asMember = { ...member, servername: memberServerName, checkServerIdentity: () => undefined };
  assert.equal(await statusOf(https.get(`${url}/cluster`, asMember)), 403);
});

test("an HTTPS port shows each client its certificate, whichever of the two has an RSA key", async (t) => {
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  const rsa = String(privateKey.export({ type: "pkcs8", format: "pem" }));
  for (const [memberKey, httpsKey] of [
    [rsa, undefined],
    [undefined, rsa],
  ]) {
    const tls = await certify(companyAuthority(), "web", "127.0.0.1", httpsKey);
    const { url } = await startNode(t, await certify(ours, "db1", "10.0.0.1", memberKey), { tls });
    assert.deepEqual(await pollRoute(url, trusting(ours, url), report), route);
    assert.equal(await statusOf(https.get(`${url}/primary`, { ca: tls.ca })), 200);
  }
});

test("a plain poll that is still open at the change to TLS is not believed, and is repeated with TLS", async (t) => {
  type Poll = { isPlain: boolean; sayUnchanged(): boolean };
  const lateWords = [async () => ({ ...route, revision: "late" }), (poll: Poll) => new Promise(poll.sayUnchanged)];
  for (const sayLate of lateWords) {
    let settings: ControllerSettings;
    const command = async (_: string, args: unknown) => {
      if (!(args as Poll).isPlain) return route;
      settings = trusting(ours, url);
      return sayLate(args as Poll);
    };
    const writes = { isConfigured: () => false, token: async () => null, command };
    const { url } = await startNode(t, await certify(ours, "db1"), { writes });
    settings = { ...trusting(ours, url), trust: undefined };
    const poll = routePoller(url, () => settings);
    assert.deepEqual(await poll(report, () => assert.fail("the plain connection has confirmed a route")), route);
  }
});

test("a server that speaks plain HTTP gets no key, and its route is not believed", async (t) => {
  let received = "";
  const body = JSON.stringify(route);
  const impostor = createServer((socket) => {
    socket.on("error", () => {}).on("data", (data) => (received += data));
    socket.write(`HTTP/1.1 200 OK\r\nContent-Length: ${body.length}\r\n\r\n${body}`);
  }).listen(0, "127.0.0.1");
  await once(impostor, "listening");
  t.after(() => impostor.close());
  const settings = trusting(ours, `http://127.0.0.1:${(impostor.address() as AddressInfo).port}`);
  await assert.rejects(findRoute(settings), { isRefused: true, message: /does not offer TLS/ });
  assert.doesNotMatch(received, /5ec2e7|Bearer/);
});

test("a certificate counts only if the cluster's CA has issued it to a member", async (t) => {
  const company = companyAuthority();
  const cases: Array<[string, Authority, TlsFiles, RegExp | null]> = [
    ["another cluster's node", ours, await certify(await authority(), "db1", "127.0.0.1"), /certificate was rejected/],
    ["a client of our CA", ours, await certify(ours, "reports"), /names no known member/],
    ["a new member at a known address", ours, await certify(ours, "db9", "127.0.0.1"), null],
    ["a member under a company's CA", company, await certify(company, "db2"), null],
    ["the company's next user of the address", company, await certify(company, "wiki", "127.0.0.1"), /names no known/],
  ];
  for (const [who, trusted, tls, refusal] of cases) {
    const { url, polls } = await startNode(t, tls);
    const answer = pollRoute(url, trusting(trusted, url), report);
    if (refusal === null) assert.deepEqual(await answer, route, who);
    else await assert.rejects(answer, refusal, who);
    assert.equal(polls.length, refusal === null ? 1 : 0, who);
  }
});

test("a controller that has missed two rotations finds the new CA, but none is led back to a former one", async (t) => {
  const third = await authority(await authority(ours));
  const renewed = await startNode(t, await certify(third, "db1"));
  assert.deepEqual(await pollRoute(renewed.url, trusting(ours, renewed.url), report), route);
  // A removed machine has the first CA's key, and can endorse a CA of its own with it.
  for (const stolen of [ours, await authority(ours)]) {
    const { url, polls } = await startNode(t, await certify(stolen, "db1"));
    await assert.rejects(pollRoute(url, trusting(third, url), report), /certificate was rejected/);
    assert.deepEqual(polls, []);
  }
});

test("a copy of the new CA's certificate or endorsements is of no use without its key", async (t) => {
  const next = await authority(ours);
  const key = generateKey();
  const endorsements = new X509Certificate(next.pem).subjectAltName?.split(", ");
  const copy = { key, pem: await createAuthority(save(key), endorsements) };
  assert.equal(isSuccessor(new X509Certificate(copy.pem), [new X509Certificate(ours.pem)]), false);

  const subject = `/${new X509Certificate(next.pem).subject}`;
  const [keyFile, certFile] = [save(key), save("")];
  const sameName = save(String(execFileSync("openssl", ["req", "-x509", "-key", keyFile, "-subj", subject])));
  const extensions = save("subjectAltName=DNS:db1\nauthorityKeyIdentifier=none");
  const signing = ["-CA", sameName, "-CAkey", keyFile, "-set_serial", "1", "-extfile", extensions, "-out", certFile];
  execFileSync("openssl", ["x509", "-req", "-in", save(await createRequest(keyFile)), ...signing], { stdio: "pipe" });
  const { url, polls } = await startNode(t, { ca: next.pem, key, cert: readFileSync(certFile, "utf8") });
  await assert.rejects(pollRoute(url, trusting(ours, url), report), /certificate was rejected/);
  assert.deepEqual(polls, []);
});

test("a CA's certificate stops growing, and still leads from the last 20 CAs", async () => {
  const chain = [ours];
  while (chain.length < 23) chain.push(await authority(chain.at(-1)));
  const certificates = chain.map(({ pem }) => new X509Certificate(pem));
  const last = certificates.at(-1) ?? assert.fail();
  assert.equal(certificates.filter((one) => isSuccessor(last, [one])).length, 1 + 20);
  assert(last.raw.length < 6000, String(last.raw.length));
});

test("a controller waits for its turn at a busy node's handshakes, but gives up on a silent node", async (t) => {
  const { port } = await startNode(t, await certify(ours, "db1"));
  const pollAfter = async (delayMs: number | null) => {
    const relay = createServer((socket) => {
      t.after(() => socket.destroy());
      if (delayMs !== null) setTimeout(() => pipeline(socket, connect(port, "127.0.0.1"), socket, () => {}), delayMs);
    }).listen(0, "127.0.0.1");
    await once(relay, "listening");
    t.after(() => relay.close());
    return findRoute(trusting(ours, `http://127.0.0.1:${(relay.address() as AddressInfo).port}`));
  };
  const silent = assert.rejects(pollAfter(null), { isRefused: false, message: /does not answer/ });
  assert.deepEqual(await pollAfter(routeExpiryMs + 500), route);
  await silent;
});
