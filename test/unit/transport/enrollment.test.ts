import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import * as fc from "fast-check";
import { checkExpiry } from "../../../src/agent/adapters/readiness-probes.js";
import { unable } from "../../../src/control/values/unable.js";
import { requestEnrollment } from "../../../src/transport/enrollment.js";
import { rpcRequest, type TlsFiles } from "../../../src/transport/index.js";
import {
  knowsJoinSecret,
  requestCa,
  requestInvitation,
  signCa,
  signInvitation,
} from "../../../src/transport/invitation.js";
import { formatJoinToken, parseJoinToken, sha256 } from "../../../src/transport/join-token.js";
import * as pki from "../../../src/transport/pki.js";
import { startNode } from "./helpers.js";

const dayMs = 86_400_000;

/** Returns a node's files, issued by a new CA. */
async function certify(t: TestContext, host: string): Promise<TlsFiles> {
  const directory = mkdtempSync(join(tmpdir(), "pg_replica-pki-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const save = (name: string, text: string) => {
    writeFileSync(join(directory, name), text);
    return join(directory, name);
  };
  const caKey = save("ca.key", pki.generateKey());
  const ca = await pki.createAuthority(caKey);
  const key = pki.generateKey();
  const request = await pki.createRequest(save("node.key", key));
  return {
    ca,
    key,
    cert: await pki.issueCertificate({ ca: save("ca.crt", ca), caKey }, request, { name: "n1", host }),
  };
}

async function enrollingNode(t: TestContext, tls: TlsFiles) {
  const received: unknown[] = [];
  const node = await startNode(t, 1, { tls, enroll: async (args) => ({ ok: true, result: received.push(args) }) });
  return { received, port: node.port, address: `127.0.0.1:${node.port}` };
}

test("a token survives line wrapping, and any truncation or changed character is detected", async () => {
  const contents = { secret: "ab".repeat(20), caHash: sha256("ca"), addresses: ["[fd00::1]:7400", "db.example:1"] };
  const token = formatJoinToken(contents);
  const property = fc.property(fc.nat(token.length - 1), fc.constantFrom(..."Aa0-_+=."), (at, typo) => {
    assert.deepEqual(parseJoinToken(`${token.slice(0, at)}\r\n ${token.slice(at)}\n`), contents);
    assert.equal(parseJoinToken(token.slice(0, at)), null);
    if (token[at] !== typo) assert.equal(parseJoinToken(token.slice(0, at) + typo + token.slice(at + 1)), null);
  });
  await fc.assert(property, { seed: 1, numRuns: 500 });
});

test("certificates cover any kind of address, tolerate clock skew, and take no other names", async (t) => {
  for (const host of ["fd00::1", "db.example"]) {
    const { cert, ca } = await certify(t, host);
    await pki.verifyCertificate(cert, ca);
    assert(pki.coversHost(new X509Certificate(cert), host));
    assert(Date.parse(new X509Certificate(cert).validFrom) < Date.now() - dayMs / 2);
  }
  await assert.rejects(certify(t, "db, DNS:n2"), /cannot issue a certificate/);
});

test("only a data node's certificate from the cluster's own CA names the loopback address", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pg_replica-pki-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const files = { ca: join(directory, "ca.crt"), caKey: join(directory, "ca.key") };
  writeFileSync(files.caKey, pki.generateKey());
  const request = await pki.createRequest(files.caKey);
  const named = async (hasServer: boolean) => {
    const pem = await pki.issueCertificate(files, request, { name: "n1", host: "10.0.0.1", hasServer });
    return pki.loopbackHosts.filter((host) => pki.coversHost(new X509Certificate(pem), host));
  };
  writeFileSync(files.ca, await pki.createAuthority(files.caKey));
  assert.deepEqual([await named(true), await named(false)], [["localhost", "127.0.0.1", "::1"], []]);
  execFileSync("openssl", ["req", "-x509", "-key", files.caKey, "-subj", "/CN=company", "-out", files.ca]);
  assert.deepEqual(await named(true), []);
});

test("the readiness check warns before the certificate or its CA expires", async (t) => {
  const tls = await certify(t, "127.0.0.1");
  const after = (days: number) =>
    checkExpiry(tls, () => "Renew it.", Date.now() + days * dayMs).map((one) => `${one.level} ${one.subject}`);
  assert.deepEqual(after(300), []);
  assert.deepEqual(after(340), ["warning pg_replica.tls_cert_file"]);
  assert.deepEqual(after(20 * 365 - 5), ["error pg_replica.tls_cert_file", "warning pg_replica.tls_ca_file"]);
});

test("the handler of a join request learns the applicant's address", async (t) => {
  const tls = await certify(t, "127.0.0.1");
  const { port } = await startNode(t, 1, { tls, enroll: async (_, remote) => ({ ok: true, result: remote }) });
  const { response } = await requestEnrollment(`127.0.0.1:${port}`, sha256(tls.ca), {});
  assert.deepEqual(response, { ok: true, result: "127.0.0.1" });
});

test("enrollment needs no client certificate, but every other request still does", async (t) => {
  const tls = await certify(t, "127.0.0.1");
  const { address, port, received } = await enrollingNode(t, tls);
  assert.equal((await requestEnrollment(address, sha256(tls.ca), { secret: "s" })).ca, tls.ca);
  assert.deepEqual(received, [{ secret: "s" }]);
  const ask = (files: TlsFiles) =>
    rpcRequest({ host: "127.0.0.1", port, secret: null, timeoutMs: 10_000, tls: files }, { kind: "clusterInfo" });
  assert.equal((await ask(tls)).ok, true);
  await assert.rejects(ask({ ca: tls.ca, cert: "", key: "" }), { name: "TransportError" });
});

test("the secret is not sent to a node of another CA, or one certified for another address", async (t) => {
  const [ours, other] = [await certify(t, "db.example"), await certify(t, "127.0.0.1")];
  const cases: Array<[TlsFiles, RegExp]> = [
    [other, /does not match the join token/],
    [{ ...other, ca: ours.ca }, /unable to verify/],
    [ours, /issued for another address/],
  ];
  for (const [tls, message] of cases) {
    const { address, received } = await enrollingNode(t, tls);
    await assert.rejects(requestEnrollment(address, sha256(ours.ca), { secret: "s" }), message);
    assert.deepEqual(received, []);
  }
});

test("an invitation needs the join secret on both sides, and its proofs hold for one session only", async (t) => {
  const contents = { secret: "ab".repeat(20), caHash: sha256("ca"), addresses: ["a:7400"] };
  const requests: Array<{ args: Readonly<Record<string, unknown>>; session: Buffer }> = [];
  let signsWith = "right";
  const node = await startNode(t, 1, {
    tls: await certify(t, "127.0.0.1"),
    enroll: async (args, _remote, session) => {
      requests.push({ args, session });
      if (!knowsJoinSecret(args, "right", session)) return { ok: false, code: "join-token-unknown", message: "no" };
      return { ok: true, result: signInvitation(formatJoinToken(contents), signsWith, session) };
    },
  });
  const address = `127.0.0.1:${node.port}`;
  assert.deepEqual(await requestInvitation(address, "right"), contents);
  assert.deepEqual(await requestInvitation(address, "wrong"), unable("no"));
  signsWith = "wrong";
  await assert.rejects(requestInvitation(address, "right"), /does not know the join secret/);
  const [first = assert.fail(), second = assert.fail()] = requests;
  assert.doesNotMatch(JSON.stringify(first.args), /right/);
  assert.equal(knowsJoinSecret(first.args, "right", second.session), false);
  for (const joinProof of ["", 1, null]) assert.equal(knowsJoinSecret({ joinProof }, "right", first.session), false);
});

test("a container believes a CA, or that the member is too old to send one, only from a holder of the join secret", async (t) => {
  const tls = await certify(t, "127.0.0.1");
  const token = formatJoinToken({ secret: "ab".repeat(20), caHash: sha256("ca"), addresses: ["a:7400"] });
  let answer = (session: Buffer): object => signCa("ours", "right", session);
  const node = await startNode(t, 1, {
    tls,
    enroll: async (_, __, session) => ({ ok: true, result: answer(session) }),
  });
  const request = () => requestCa(`127.0.0.1:${node.port}`, "right");
  assert.equal(await request(), "ours");
  for (answer of [
    (session: Buffer) => signCa("ours", "wrong", session),
    (session: Buffer) => ({ ...signCa("ours", "right", session), ca: "theirs" }),
    (session: Buffer) => signInvitation(token, "right", session),
  ])
    await assert.rejects(request(), /does not know the join secret/);
});
