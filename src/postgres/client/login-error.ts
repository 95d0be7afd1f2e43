/** Classifies a failed login without depending on the language of the server's messages. */
import { isIP } from "node:net";

export type LoginFailure =
  /** The server is down, starting, stopping or silent. */
  | "unreachable"
  | "hba"
  | "no-password"
  | "wrong-password"
  /** The role does not exist or lacks LOGIN. */
  | "role"
  | "database"
  | "privilege"
  | "too-many-connections"
  /** pg_replica_libpq could not be run. */
  | "not-installed"
  /** For example TLS, an invalid parameter or an external authentication method. */
  | "other";

export class LoginError extends Error {
  override readonly name = "LoginError";
  constructor(
    readonly reason: LoginFailure,
    message: string,
    /** The SQLSTATE, if the server rejected the login. */
    readonly code?: string,
    /** This host's address as the server sees it, if pg_hba.conf rejected the login. */
    readonly clientAddress?: string,
  ) {
    super(message);
  }
}

const reasonsByState: Readonly<Record<string, LoginFailure>> = {
  "28000 ClientAuthentication": "hba",
  "28000 InitializeSessionUserId": "role",
  "28P01": "wrong-password",
  "3D000": "database",
  "42501": "privilege",
  "53300": "too-many-connections",
  "57P01": "unreachable",
  "57P03": "unreachable",
};

const networkFailure =
  /Is the server running|could not translate host name|timeout expired|server closed the connection|could not (?:send|receive)|SSL SYSCALL error/;

/** @param text libpq's verbose error message, which lists every attempt (each address, with and without TLS) */
export function parseLoginError(text: string): LoginError {
  const message = text
    .replace(/^LOCATION: .*$/gm, "")
    .replace(/: {2}[0-9A-Z]{5}: /g, ": ")
    .replace(/\s+/g, " ")
    .trim();
  if (text.includes("fe_sendauth: no password supplied")) return new LoginError("no-password", message);
  const rejections = [
    ...text.matchAll(/: {2}([0-9A-Z]{5}): (.*)(?:\n(?:DETAIL|HINT): .*)*(?:\nLOCATION: +(\w+))?/g),
  ].map(([, code = "", detail = "", routine]) => {
    const reason = reasonsByState[`${code} ${routine}`] ?? reasonsByState[code] ?? "other";
    if (reason !== "hba") return new LoginError(reason, message, code);
    const address = detail.split(/[^0-9a-fA-F.:]+/).find((word) => isIP(word) !== 0);
    // The same routine reports a missing client certificate. No translation changes the file name.
    return new LoginError(detail.includes("pg_hba") ? "hba" : "other", message, code, address);
  });
  // With hostssl, a wrong password is followed by an attempt without TLS that pg_hba.conf rejects.
  const rejection = rejections.find(({ reason }) => reason !== "hba") ?? rejections[0];
  if (rejection !== undefined) return rejection;
  const attempts = text.split(/^(?=connection to server )/m);
  return new LoginError(attempts.every((attempt) => networkFailure.test(attempt)) ? "unreachable" : "other", message);
}
