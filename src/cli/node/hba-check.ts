/**
 * Finds the nodes that would not let this host log in, and that it therefore could not follow after a switchover.
 * Another server's pg_hba.conf cannot be read from here, so each login is attempted.
 */
import { type ConnectionOptions, withConnection } from "../../postgres/client/connection.js";
import { parseConninfo, requiresTls } from "../../postgres/client/conninfo.js";
import { LoginError } from "../../postgres/client/login-error.js";
import { hbaLine } from "./node-options.js";

export interface ClosedNode {
  readonly name: string;
  /** The lines missing from the node's pg_hba.conf. */
  readonly lines: readonly string[];
}

interface DataNode {
  readonly name: string;
  /** The advertised connection string; "" for a witness. */
  readonly dsn: string;
}

/** Returns the nodes whose pg_hba.conf rejects this host. Unreachable nodes are not included. */
export async function findClosedNodes(nodes: readonly DataNode[]): Promise<ClosedNode[]> {
  const asked = nodes
    .filter(({ dsn }) => dsn !== "")
    .map(async ({ name, dsn }) => ({ name, lines: await missingLines(dsn) }));
  return (await Promise.all(asked)).filter(({ lines }) => lines.length > 0);
}

export interface FailedNode {
  readonly name: string;
  readonly isWrongPassword: boolean;
  readonly why: string;
}

/**
 * Returns the nodes that reject this host's password, and those whose server does not answer, for example because a
 * firewall admits only the agents' port.
 */
export async function findFailedNodes(nodes: readonly DataNode[]): Promise<FailedNode[]> {
  const asked = nodes
    .filter(({ dsn }) => dsn !== "")
    .map(async ({ name, dsn }) => {
      const error = await tryLogin(dsn, {});
      if (error?.reason === "wrong-password") return [{ name, isWrongPassword: true, why: error.message }];
      // A server that reports that it is starting or stopping is not behind a firewall.
      const isSilent = error?.reason === "unreachable" && error.code === undefined;
      return isSilent ? [{ name, isWrongPassword: false, why: error.message }] : [];
    });
  return (await Promise.all(asked)).flat();
}

async function tryLogin(dsn: string, options: ConnectionOptions): Promise<LoginError | null> {
  try {
    return await withConnection(dsn, options, async () => null);
  } catch (error) {
    return error instanceof LoginError ? error : new LoginError("other", String(error));
  }
}

/** Tells the operator which lines to add to which pg_hba.conf. */
export function describeClosedNodes(closed: readonly ClosedNode[]): string {
  return closed
    .map(({ name, lines }) => [`in pg_hba.conf of ${name}, then "pg_replica reload ${name}":`, ...lines].join("\n  "))
    .join("\n");
}

async function missingLines(dsn: string): Promise<string[]> {
  const user = parseConninfo(dsn).get("user") ?? "all";
  // pg_rewind needs an ordinary connection, and the WAL receiver a replication connection.
  const errors = [await tryLogin(dsn, {}), await tryLogin(dsn, { replication: "true" })];
  return ["all", "replication"].flatMap((database, index) => {
    const address = errors[index]?.clientAddress;
    return address ? [hbaLine(database, user, address, requiresTls(dsn))] : [];
  });
}
