/**
 * The certificate that refused clients see. A client that verifies the server reads no error before it has accepted that.
 *
 * The cluster's CA must not issue one, or this proxy could pass for a node anywhere. So the controller signs one for each outage, and
 * adds it to this host's copy of the CA, which it can rewrite in any case. The key is never stored, and is dropped when the refusals end.
 * A copy of the file that was taken meanwhile then trusts nobody else.
 */

import { createSecureContext, type SecureContext } from "node:tls";
import { readTextSync } from "../../../../storage/limited-read.js";
import { poolerPaths } from "../directory/files.js";
import { selfSignedKeyPair } from "../directory/self-signed.js";

/** PgBouncer's certificate may be renewed at any time. */
const rereadMs = 10_000;

export class RefusalCertificate {
  readonly #directory: string;
  #temporary: { readonly context: SecureContext; readonly cert: string } | null = null;
  #ofPooler: { readonly context: SecureContext; readonly untilMs: number } | null = null;

  constructor(directory: string) {
    this.#directory = directory;
  }

  /** The certificate for this host's applications to trust, as PEM text. */
  get temporary(): string | undefined {
    return this.#temporary?.cert;
  }

  /** Without a temporary certificate, this has PgBouncer's. */
  get context(): SecureContext {
    if (this.#temporary !== null) return this.#temporary.context;
    if (this.#ofPooler === null || performance.now() >= this.#ofPooler.untilMs) {
      const { cert, key } = poolerPaths(this.#directory);
      const context = createSecureContext({ cert: readTextSync(cert), key: readTextSync(key) });
      this.#ofPooler = { context, untilMs: performance.now() + rereadMs };
    }
    return this.#ofPooler.context;
  }

  /** @throws CliError */
  createTemporary(): void {
    const pair = selfSignedKeyPair(undefined, "pg_replica proxy without a primary");
    this.#temporary = { context: createSecureContext(pair), cert: pair.cert };
  }

  dropTemporary(): void {
    this.#temporary = null;
  }
}
