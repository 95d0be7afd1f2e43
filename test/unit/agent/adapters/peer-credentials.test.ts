import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { mkdtemp, rm, stat, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { loadCredentials, loadHttpTls } from "../../../../src/agent/adapters/credentials.js";
import { RenewedFiles } from "../../../../src/agent/adapters/renewed-files.js";
import { SecretFiles } from "../../../../src/agent/adapters/secret-files.js";
import { Logger } from "../../../../src/agent/runtime/logger.js";
import type { AgentConfig } from "../../../../src/control/config/agent-config.js";
import { Authority } from "../../../certificates.js";
import { waitFor } from "../../../harness/wait.js";

const directory = await mkdtemp(join(tmpdir(), "pg_replica-credentials-"));
const authority = new Authority();
after(async () => {
  authority.close();
  await rm(directory, { recursive: true, force: true });
});

async function config(files: Readonly<Record<string, string>>, mode = 0o600): Promise<AgentConfig> {
  const empty = { secretFile: "", tlsCertFile: "", tlsKeyFile: "", tlsCaFile: "" };
  const names: Record<string, string> = { ...empty, httpTlsCertFile: "", httpTlsKeyFile: "", httpTlsCaFile: "" };
  for (const [name, text] of Object.entries(files)) {
    names[name] = `${name}-${Math.random()}`;
    await writeFile(join(directory, names[name]), text, { mode });
  }
  return { ...names, server: { pgdata: directory } } as unknown as AgentConfig;
}

test("each line is a secret and the first is this node's; short or surplus secrets are rejected by line", async () => {
  const [one, two] = ["0123456789abcdef", "fedcba9876543210"];
  const { secrets, tls } = await loadCredentials(await config({ secretFile: `${one}\n\n  ${two}  \n` }));
  assert.deepEqual([secrets.map(String), tls], [[one, two], null]);
  await assert.rejects(
    loadCredentials(await config({ secretFile: `${one}\nshort\n` })),
    /line 2 .*secret_file\) is shorter/,
  );
  await assert.rejects(loadCredentials(await config({ secretFile: `${one}\n`.repeat(5) })), /holds 5 lines/);
  await assert.rejects(loadCredentials(await config({ secretFile: one }, 0o644)), /mode 644/);
});

test("an agent without authentication warns at startup and when its secret is removed", async () => {
  const open = { ...(await config({})), raftPort: 7400 };
  let current: AgentConfig = { ...(await config({ secretFile: "0123456789abcdef" })), raftPort: 7400 };
  const log = new EventEmitter();
  const nothing = () => undefined;
  const files = () =>
    new SecretFiles({
      config: () => current,
      log: new Logger((level, text) => void log.emit(level, text)),
      onCredentials: nothing,
      onHttpTls: nothing,
      onOtherKind: nothing,
    });
  const warning = () => once(log, "warning", { signal: AbortSignal.timeout(10_000) });
  const reported = /anyone who can reach port 7400 can join this cluster/;
  const guarded = files();
  const early = (text: string) => assert.fail(text);
  log.on("warning", early);
  await guarded.load();
  log.off("warning", early);
  current = open;
  const [taken] = await Promise.all([warning(), guarded.readAgain()]);
  assert.match(String(taken[0]), reported);
  const [atStart] = await Promise.all([warning(), files().load()]);
  assert.match(String(atStart[0]), reported);
});

test("a key that is public, mismatched or malformed is rejected before use", async () => {
  const [a, b] = [authority.issue("DNS:a"), authority.issue("DNS:b")];
  const files = { tlsCertFile: a.cert, tlsKeyFile: a.key, tlsCaFile: a.ca };
  assert.deepEqual((await loadCredentials(await config(files))).tls, a);
  await assert.rejects(loadCredentials(await config({ ...files, tlsKeyFile: b.key })), /could not use .*tls_cert_file/);
  await assert.rejects(loadCredentials(await config({ ...files, tlsKeyFile: "no key" })), /could not use/);
  await assert.rejects(loadCredentials(await config(files, 0o644)), /tls_key_file\) can be read or written by others/);
  const http = { httpTlsCertFile: a.cert, httpTlsKeyFile: a.key };
  assert.deepEqual(await loadHttpTls(await config(http)), { cert: a.cert, key: a.key });
  assert.equal(await loadHttpTls(await config({})), null);
  await assert.rejects(loadHttpTls(await config({ httpTlsCaFile: a.ca })), /must be set together/);
  await assert.rejects(
    loadHttpTls(await config({ ...http, httpTlsKeyFile: b.key })),
    /could not use .*http_tls_cert_file/,
  );
});

test("an expiring certificate causes a warning at startup and then once a day", async () => {
  const { cert, key, ca } = authority.issueFor(2, "DNS:a");
  const current = { ...(await config({ tlsCertFile: cert, tlsKeyFile: key, tlsCaFile: ca })), raftPort: 7400 };
  const reported: string[] = [];
  const nothing = () => undefined;
  const files = new SecretFiles({
    config: () => current,
    log: new Logger((_level, text) => void reported.push(text)),
    onCredentials: nothing,
    onHttpTls: nothing,
    onOtherKind: nothing,
  });
  const startMs = Date.now();
  await files.load();
  files.warnOfExpiry(startMs + 3_600_000);
  assert.equal(reported.length, 1);
  const day = new Date(files.certificateEndMs ?? 0).toISOString().slice(0, 10);
  assert.match(reported[0] ?? "", new RegExp(`tls_cert_file\\) expires on ${day}`));
  files.warnOfExpiry(startMs + 3 * 86_400_000);
  assert.match(reported[1] ?? "", new RegExp(`expired on ${day}`));
});

/** File times advance in ticks of several milliseconds, and a second write of the same size within one tick goes unnoticed. */
async function rewrite(path: string, text: string): Promise<void> {
  const { ctimeMs } = await stat(path);
  await waitFor(`a new change time of ${path}`, async () => {
    await writeFile(path, text);
    return (await stat(path)).ctimeMs !== ctimeMs;
  });
}

test("a gradual rotation needs no reload, but files that would disconnect the node wait for one", async (t) => {
  const other = new Authority("other CA");
  t.after(() => other.close());
  const [first, second] = [authority.issue("DNS:a"), other.issue("DNS:a")];
  const [one, two] = ["0123456789abcdef", "fedcba9876543210"];
  const pair = ({ cert, key }: typeof first) => ({ tlsCertFile: String(cert), tlsKeyFile: String(key) });
  const current = await config({ secretFile: one, ...pair(first), tlsCaFile: String(first.ca) });
  const nothing = () => undefined;
  const agent = { config: () => current, log: new Logger(nothing), hasServer: false };
  const files = new SecretFiles({ ...agent, onCredentials: nothing, onHttpTls: nothing, onOtherKind: nothing });
  const renewed = new RenewedFiles(agent, files);
  await renewed.start();
  await files.load();
  const steps: Array<[Record<string, string>, string?]> = [
    [{ secretFile: two }, "pg_replica.secret_file"],
    [{ secretFile: `${one}\n${two}` }],
    [{ secretFile: `${two}\n${one}` }],
    [{ secretFile: two }],
    [{ ...pair(second), tlsCaFile: String(second.ca) }, "pg_replica.tls_cert_file"],
    [pair(first), "pg_replica.tls_ca_file"],
    [{ tlsCaFile: `${first.ca}${second.ca}` }],
    [pair(second)],
    [{ tlsCaFile: String(second.ca) }],
    [{ secretFile: one }, "pg_replica.secret_file"],
  ];
  for (const [texts, reported] of steps) {
    const before = files.credentials;
    for (const [name, text] of Object.entries(texts))
      await rewrite(join(directory, String(current[name as keyof AgentConfig])), text);
    await renewed.poll();
    await renewed.poll();
    assert.deepEqual([renewed.findings[0]?.subject, files.credentials === before], [reported, reported !== undefined]);
  }
  await files.readAgain();
  assert.deepEqual([renewed.findings, files.credentials.secrets.map(String)], [[], [one]]);
});
