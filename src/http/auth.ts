/** Authenticates HTTP requests by a token, or by a client certificate signed by `pg_replica.http_tls_ca_file`. */
import { createHash, timingSafeEqual } from "node:crypto";

/** Resolves with null if no token is configured, and rejects if its file is unusable. */
export type TokenSource = () => Promise<string | null>;

export interface Denial {
  readonly status: 401 | 403 | 503;
  readonly error: string;
  readonly message: string;
  readonly hint: string;
}

export interface Caller {
  /** The Authorization header: `Bearer TOKEN`, or `Basic` with the token as password and any user name. */
  readonly header: string | null;
  /** True if the connection presented a valid client certificate. */
  readonly hasCertificate: boolean;
}

/** @returns why the request is denied, or null */
export async function authorize({ header, hasCertificate }: Caller, source: TokenSource): Promise<Denial | null> {
  if (hasCertificate) return null;
  let token: string | null;
  try {
    token = await source();
  } catch {
    // The error names a path, so it goes only to the log.
    return {
      status: 503,
      error: "token-unusable",
      message: "the token file of this node (pg_replica.http_token_file) cannot be used",
      hint: "See the server log.",
    };
  }
  if (token === null) {
    return {
      status: 403,
      error: "read-only",
      message: "this request is disabled because no token is configured",
      hint: "Set pg_replica.http_token_file on this node and reload, or use the pg_replica command or SQL.",
    };
  }
  const given = credential(header);
  if (given !== null && sameText(given, token)) return null;
  return {
    status: 401,
    error: "not-authenticated",
    message: given === null ? "this request needs the cluster's HTTP token" : "this is not the cluster's HTTP token",
    hint: "Send Authorization: Bearer TOKEN, or Basic with the token as password (pg_replica.http_token_file).",
  };
}

function credential(header: string | null): string | null {
  const [, scheme = "", rest = ""] = /^(\S+) +(\S+)$/.exec(header ?? "") ?? [];
  switch (scheme.toLowerCase()) {
    case "bearer":
      return rest;
    case "basic": {
      const text = Buffer.from(rest, "base64").toString("utf8");
      const colon = text.indexOf(":");
      return colon < 0 ? null : text.slice(colon + 1);
    }
    default:
      return null;
  }
}

/** Compares in constant time. Hashing first also hides the lengths. */
function sameText(a: string, b: string): boolean {
  const digest = (text: string) => createHash("sha256").update(text).digest();
  return timingSafeEqual(digest(a), digest(b));
}
