/**
 * The certificate that refused clients see. A client that verifies the server reads no error before it has accepted that. It is
 * PgBouncer's, or else that of `writeRefusalKeyPair`, because this host's copy of the CA includes those. One from the cluster's CA
 * would let this proxy pass for a node anywhere.
 */

import { createSecureContext, type SecureContext } from "node:tls";
import { readFileIfThere } from "../../../../storage/durable-file.js";
import { readTextSync } from "../../../../storage/limited-read.js";
import { poolerPaths } from "../directory/files.js";

/** PgBouncer's certificate may be renewed at any time. */
const rereadMs = 10_000;

export class RefusalCertificate {
  readonly #directory: string;
  #loaded: { readonly context: SecureContext; readonly untilMs: number } | null = null;

  constructor(directory: string) {
    this.#directory = directory;
  }

  get context(): SecureContext {
    if (this.#loaded === null || performance.now() >= this.#loaded.untilMs) {
      const { cert, key, refusalKeyPair } = poolerPaths(this.#directory);
      const pair = readFileIfThere(refusalKeyPair);
      const context = createSecureContext({ cert: pair ?? readTextSync(cert), key: pair ?? readTextSync(key) });
      this.#loaded = { context, untilMs: performance.now() + rereadMs };
    }
    return this.#loaded.context;
  }
}
