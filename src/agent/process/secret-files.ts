/** The cluster's secret and this node's certificates, as their files say; replaced files count without a restart. */
import type { AgentConfig } from "../../control/types.js";
import type { HttpTls } from "../../http/server.js";
import { certificateEndMs, describeExpiry } from "../../transport/index.js";
import { describeWithHint } from "../errors.js";
import type { Logger } from "../runtime/logger.js";
import { type Credentials, loadCredentials, loadHttpTls } from "./credentials.js";

const dayMs = 86_400_000;

export interface SecretFilesOptions {
  readonly config: () => AgentConfig;
  readonly log: Logger;
  readonly onCredentials: () => void;
  readonly onHttpTls: (tls: HttpTls) => void;
  /** TLS was turned on or off, which no open port can follow. */
  readonly onOtherKind: () => void;
}

export class SecretFiles {
  readonly #options: SecretFilesOptions;
  #credentials: Credentials = { secrets: [], tls: null };
  #httpTls: HttpTls | null = null;
  #isLoaded = false;
  /** Asked for several times a lease. */
  #certificateEndMs: number | null = null;
  #expiryToldAtMs = Number.NEGATIVE_INFINITY;
  /** One reading of the files after the other. */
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

  /** When the certificate that this node shows to the others ends; null: it has none. */
  get certificateEndMs(): number | null {
    return this.#certificateEndMs;
  }

  /** To be called more often than once a day, which is how often it warns. */
  warnOfExpiry(nowMs = Date.now()): void {
    const endMs = this.#certificateEndMs;
    const text = endMs === null ? null : describeExpiry(endMs, nowMs);
    if (text === null || nowMs - this.#expiryToldAtMs < dayMs) return;
    this.#expiryToldAtMs = nowMs;
    this.#options.log.warning(
      `the certificate in ${this.#options.config().tlsCertFile} (pg_replica.tls_cert_file) ${text}, and the other nodes reject expired certificates: replace it and its key, and reload`,
    );
  }

  /** For the start. @throws AgentError when a file can not be used */
  async load(): Promise<void> {
    const config = this.#options.config();
    this.#use(await loadCredentials(config));
    this.#httpTls = await loadHttpTls(config);
    this.#isLoaded = true;
    this.#warnIfOpen();
    this.warnOfExpiry();
  }

  /** What can not be used changes nothing. */
  readAgain(): void {
    this.#reading = this.#reading.then(() =>
      this.#takeChanges().catch((error: unknown) =>
        this.#options.log.error(`${describeWithHint(error)} (keeping the previous secret and certificates)`),
      ),
    );
  }

  async #takeChanges(): Promise<void> {
    // The start reads them itself.
    if (!this.#isLoaded) return;
    const { config, log, onCredentials, onHttpTls, onOtherKind } = this.#options;
    const [credentials, httpTls] = [await loadCredentials(config()), await loadHttpTls(config())];
    if (
      (credentials.tls === null) !== (this.#credentials.tls === null) ||
      (httpTls === null) !== (this.#httpTls === null)
    ) {
      log.info("restarting the agent because TLS was turned on or off");
      onOtherKind();
      return;
    }
    if (JSON.stringify(credentials) !== JSON.stringify(this.#credentials)) {
      this.#use(credentials);
      onCredentials();
      const { secrets, tls } = credentials;
      log.info(
        `the secret or certificate was replaced: ${secrets.length} secrets are accepted, TLS is ${tls === null ? "off" : "on"}`,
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
