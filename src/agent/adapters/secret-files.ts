/** Loads the cluster secret and this node's certificates. Replaced files take effect without a restart. */
import type { AgentConfig } from "../../control/config/agent-config.js";
import type { HttpTls } from "../../http/server.js";
import { certificateBlocks } from "../../storage/certificates.js";
import type { TlsFiles } from "../../transport/credentials.js";
import { certificateEndMs, describeExpiry } from "../../transport/index.js";
import { describeWithHint } from "../errors.js";
import type { Logger } from "../runtime/logger.js";
import { type Credentials, loadCredentials, loadHttpTls, reloadCredentials, reloadHttpTls } from "./credentials.js";

const dayMs = 86_400_000;

export interface SecretFilesOptions {
  readonly config: () => AgentConfig;
  readonly log: Logger;
  readonly onCredentials: () => void;
  readonly onHttpTls: (tls: HttpTls) => void;
  /** Called when TLS is turned on or off, which requires reopening the ports. */
  readonly onOtherKind: () => void;
}

export class SecretFiles {
  readonly #options: SecretFilesOptions;
  #credentials: Credentials = { secrets: [], tls: null };
  #httpTls: HttpTls | null = null;
  #isLoaded = false;
  /** Cached because it is read several times per lease period. */
  #certificateEndMs: number | null = null;
  #peerCa: string | null = null;
  #expiryWarnedAtMs = Number.NEGATIVE_INFINITY;
  /** Serializes reloads of the files. */
  #reading: Promise<void> = Promise.resolve();

  constructor(options: SecretFilesOptions) {
    this.#options = options;
  }

  get credentials(): Credentials {
    return this.#credentials;
  }

  get httpTls(): HttpTls | null {
    return this.#httpTls;
  }

  /** The files with which this node proves that it is a member. Null until its peers require them. */
  get memberTls(): TlsFiles | null {
    const { tls, optional } = this.#credentials;
    return optional?.what === "tls" ? null : tls;
  }

  /** See `Network.peerCa`. */
  get peerCa(): string | null {
    // The file may hold other things too, such as a private key.
    this.#peerCa ??= certificateBlocks(this.memberTls?.ca ?? "")
      .map((block) => `${block}\n`)
      .join("");
    return this.#peerCa || null;
  }

  /** The expiry of this node's peer certificate, or null if it has none. */
  get certificateEndMs(): number | null {
    return this.#certificateEndMs;
  }

  /** Warns at most once a day. Call more often than that. */
  warnOfExpiry(nowMs = Date.now()): void {
    const endMs = this.#certificateEndMs;
    const text = endMs === null ? null : describeExpiry(endMs, nowMs);
    if (text === null || nowMs - this.#expiryWarnedAtMs < dayMs) return;
    this.#expiryWarnedAtMs = nowMs;
    this.#options.log.warning(
      `the certificate in ${this.#options.config().tlsCertFile} (pg_replica.tls_cert_file) ${text}, and the other nodes reject expired certificates: replace it and its key, and reload`,
    );
  }

  /** Loads the files at startup. @throws AgentError if a file is unusable */
  async load(): Promise<void> {
    const config = this.#options.config();
    this.#use(await loadCredentials(config));
    this.#httpTls = await loadHttpTls(config);
    this.#isLoaded = true;
    this.#warnIfOpen();
    this.warnOfExpiry();
  }

  /** Reloads the files. See `reloadCredentials` for what happens if one is unusable. Never rejects. */
  readAgain(): Promise<void> {
    this.#reading = this.#reading.then(() => this.#takeChanges().catch((error: unknown) => this.#report(error)));
    return this.#reading;
  }

  #report(error: unknown): void {
    this.#options.log.error(
      `${describeWithHint(error)} (keeping the previous secret and certificates, except for revoked ones)`,
    );
  }

  async #takeChanges(): Promise<void> {
    // During startup, `load` reads the files.
    if (!this.#isLoaded) return;
    const { config, log, onCredentials, onHttpTls, onOtherKind } = this.#options;
    const report = (error: unknown) => this.#report(error);
    const credentials = await reloadCredentials(config(), this.#credentials, report);
    const httpTls = await reloadHttpTls(config(), this.#httpTls, report);
    if (
      ((credentials.tls === null) !== (this.#credentials.tls === null) && credentials.optional === undefined) ||
      (httpTls === null) !== (this.#httpTls === null)
    ) {
      log.info("restarting the agent because TLS was turned on or off");
      onOtherKind();
      return;
    }
    if (JSON.stringify(credentials) !== JSON.stringify(this.#credentials)) {
      this.#use(credentials);
      onCredentials();
      const { secrets, tls, peerKeys, optional } = credentials;
      const restriction = peerKeys === undefined ? "" : ", and only the nodes of the rotation are admitted";
      log.info(
        `the secret or certificate was replaced: ${secrets.length} secrets are accepted, TLS is ${tls === null ? "off" : optional?.what === "tls" ? "optional" : "on"}${restriction}`,
      );
      this.#warnIfOpen();
      this.warnOfExpiry();
    }
    if (httpTls !== null && JSON.stringify(httpTls) !== JSON.stringify(this.#httpTls)) {
      this.#httpTls = httpTls;
      onHttpTls(httpTls);
      log.info("the certificate of the HTTP endpoint was replaced");
    }
  }

  #use(credentials: Credentials): void {
    this.#credentials = credentials;
    this.#peerCa = null;
    for (const warning of credentials.warnings ?? []) this.#options.log.warning(warning);
    this.#certificateEndMs = credentials.tls === null ? null : certificateEndMs(credentials.tls.cert);
  }

  #warnIfOpen(): void {
    const { secrets, tls } = this.#credentials;
    if (secrets.length > 0 || tls !== null) return;
    this.#options.log.warning(
      `anyone who can reach port ${this.#options.config().raftPort} can join this cluster: it has no secret (pg_replica.secret_file) and no certificates`,
    );
  }
}
