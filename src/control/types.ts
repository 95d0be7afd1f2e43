/**
 * The control plane's types: Raft commands and state, other peer messages, and the views shown by SQL, the CLI and
 * HTTP. All are plain data, because they cross process or network boundaries as JSON.
 */

import type { Lsn } from "./values/lsn.js";

export type { Lsn };
