/** Puts renewed certificates, keys, CAs, revocation lists and secrets into effect, in the agent and in the server. */

import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { describeError } from "../../control/errors.js";
import { type Finding, warning } from "../../control/values/findings.js";
import { serverTlsFiles } from "../../postgres/checks/server-tls.js";
import { readStartSettings } from "../../postgres/config/start-settings.js";
import { hasChangedSinceStart, reloadServer } from "../../postgres/server/postmaster.js";
import { Queue } from "../../storage/queue.js";
import { verifyCertificate } from "../../transport/pki.js";
import type { AgentHandle } from "../environment.js";
import { type Credentials, reloadCredentials } from "./credentials.js";
import { FileWatch } from "./file-watch.js";
import type { SecretFiles } from "./secret-files.js";

export const pollFilesEveryMs = 5000;

export class RenewedFiles {
  readonly #watch = new FileWatch();
  /** One request at a time, so that a hung volume cannot exhaust the thread pool. */
  readonly #queue = new Queue();
  #isPolling = false;
  #serverFiles: readonly string[] = [];
  #servesOtherCertificate = false;
  #changedServerFile: string | undefined;
  /** Why the files were not loaded. It applies until a reload replaces `kept`. */
  #deferred: { readonly finding: Finding; readonly kept: Credentials } | null = null;

  constructor(
    private readonly agent: Pick<AgentHandle, "config" | "hasServer" | "log">,
    private readonly files: Pick<SecretFiles, "credentials" | "readAgain">,
  ) {}

  get findings(): Finding[] {
    return this.#deferred?.kept === this.files.credentials ? [this.#deferred.finding] : [];
  }

  /** See `Network.servesOtherCertificate`. */
  get servesOtherCertificate(): boolean {
    return this.#servesOtherCertificate;
  }

  /** Call before the agent first reads its files. The server's may have been replaced while no agent was running. */
  start(): Promise<void> {
    return this.#run(async () => {
      await this.#findFiles();
      const { pgdata } = this.agent.config().server;
      if (this.#serverFiles.some((file) => existsSync(file) && hasChangedSinceStart(pgdata, file)))
        await this.#reloadServer();
    });
  }

  /** The settings may name other files now. */
  reloaded(): void {
    void this.#run(() => this.#findFiles());
  }

  async poll(): Promise<void> {
    if (this.#isPolling) return;
    this.#isPolling = true;
    await this.#run(() => this.#watch.poll((paths) => this.#load(paths)));
    this.#isPolling = false;
  }

  async #findFiles(): Promise<void> {
    const config = this.agent.config();
    const { server } = config;
    this.#serverFiles = this.agent.hasServer
      ? serverTlsFiles(server.pgdata, (await readStartSettings(server)).values)
      : [];
    const [served] = this.#serverFiles;
    this.#servesOtherCertificate = this.agent.hasServer && served !== resolve(server.pgdata, config.tlsCertFile);
    const peer = [config.secretFile, config.tlsCertFile, config.tlsKeyFile, config.tlsCaFile];
    const http = [config.httpTlsCertFile, config.httpTlsKeyFile, config.httpTlsCaFile];
    const own = [...peer, ...http].filter((file) => file !== "").map((file) => resolve(server.pgdata, file));
    await this.#watch.watch([...own, ...this.#serverFiles]);
  }

  /** Both processes keep what they have if a file is unusable, and the readiness checks report it. */
  async #load(paths: readonly string[]): Promise<void> {
    this.#changedServerFile ??= paths.find((path) => this.#serverFiles.includes(path));
    const kept = this.files.credentials;
    const finding = await findLockout(kept, await reloadCredentials(this.agent.config(), kept, () => undefined));
    this.#deferred = finding && { finding, kept };
    // The server waits too, because its reload would also reload the agent.
    if (finding !== null) return this.agent.log.warning(finding.problem);
    await this.files.readAgain();
    const file = this.#changedServerFile;
    if (file !== undefined && (await this.#reloadServer()))
      this.agent.log.info(`reloading the server, because file "${file}" has changed`);
    this.#changedServerFile = undefined;
  }

  async #reloadServer(): Promise<boolean> {
    const { pgdata, postmasterPid } = this.agent.config().server;
    return this.agent.hasServer && reloadServer(pgdata, postmasterPid);
  }

  #run(work: () => Promise<void>): Promise<void> {
    return this.#queue
      .run(work)
      .catch((error: unknown) =>
        this.agent.log.warning(`could not load renewed certificates: ${describeError(error)}`),
      );
  }
}

/**
 * Recognizes new credentials that would cut a node off from peers whose files have not been replaced yet.
 * The peers are assumed to present and accept what this node has `loaded`. Each step of a gradual rotation passes.
 */
async function findLockout(loaded: Credentials, next: Credentials): Promise<Finding | null> {
  const [secret] = loaded.secrets;
  if (secret !== undefined && !next.secrets.some((kept) => Buffer.compare(kept, secret) === 0))
    return lockout("pg_replica.secret_file", "it lacks the secret that is in use");
  const [before, after] = [loaded.tls, next.tls];
  if (before === null || after === null || (before.cert === after.cert && before.ca === after.ca)) return null;
  // A node whose certificate has expired has nothing to lose.
  if ((await whyRejected(before, before)) !== null) return null;
  const cause = await whyRejected(after, before);
  if (cause !== null) return lockout("pg_replica.tls_cert_file", cause);
  if ((await whyRejected(before, after)) === null) return null;
  return lockout("pg_replica.tls_ca_file", "it lacks the CA that is in use");
}

type Tls = NonNullable<Credentials["tls"]>;

function whyRejected({ cert }: Tls, { ca }: Tls): Promise<string | null> {
  return verifyCertificate(String(cert), String(ca)).then(() => null, describeError);
}

function lockout(setting: string, cause: string): Finding {
  const problem = `the changed ${setting} was not loaded, because it could disconnect this node: ${cause}`;
  const fix = "Undo the change, or make it on every node and reload them together. Any reload or restart loads it.";
  return warning("credentials", setting, problem, fix);
}
