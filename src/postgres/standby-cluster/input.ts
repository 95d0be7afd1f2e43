/** Validates an operator's description of an upstream. */
import { splitAddress } from "../../control/diagnosis/view.js";
import { describeError } from "../../control/errors.js";
import type { Upstream } from "../../control/state/standby.js";
import { secretsDirectory } from "../../storage/secrets.js";
import { expandHosts, formatConninfo, parseConninfo, secretsIn } from "../client/conninfo.js";
import { firstWithReloadableArchive } from "../config/restore-command.js";

/** In the state directory of a standby cluster's first node. It holds an `Upstream`, which the node founds the cluster with. */
export const upstreamFile = `${secretsDirectory}/upstream.json`;

const maxLength = 4096;

export interface UpstreamProblem {
  readonly message: string;
  readonly hint: string;
}

/** Returns the login of `dsn` for other servers, each given as HOST[:PORT]. The port defaults to that of `dsn`. */
export function withServers(dsn: string, servers: readonly string[]): string {
  const parameters = new Map(parseConninfo(dsn));
  const places = servers.map((server) => splitAddress(server.trim()));
  parameters.delete("hostaddr");
  parameters.set("host", places.map(({ host }) => host.replace(/^\[(.*)\]$/, "$1")).join());
  parameters.set("port", places.map(({ port }) => port || parameters.get("port") || 5432).join());
  return formatConninfo(parameters);
}

/** Completes a bare list of servers with a node's own login. Any other text is returned as it is. */
export function upstreamDsn(text: string, ownDsn: string): string {
  return /^[\w.:[\]-]+(, *[\w.:[\]-]+)*$/.test(text) ? withServers(ownDsn, text.split(",")) : text;
}

/** Returns the first problem, or null. No message quotes the connection string or the command. */
export function upstreamProblem({ dsn, slot, restoreCommand }: Upstream, major: number): UpstreamProblem | null {
  if (dsn === null && restoreCommand === null) {
    return { message: "no upstream was specified", hint: "Use --upstream, --restore-command, or both." };
  }
  if (!/^[a-z0-9_]{1,63}$/.test(slot) || slot.startsWith("pg_")) {
    const hint = 'Use up to 63 lower-case letters, digits and underscores. The prefix "pg_" is reserved.';
    return { message: `invalid slot name ${JSON.stringify(slot.slice(0, 80))}`, hint };
  }
  return (
    (dsn === null ? null : dsnProblem(dsn)) ?? (restoreCommand === null ? null : commandProblem(restoreCommand, major))
  );
}

function dsnProblem(dsn: string): UpstreamProblem | null {
  const hint = 'Use a connection string such as "host=db1,db2,db3 user=replicator passfile=/etc/pg_replica/pgpass".';
  const invalid = (why: string) => ({ message: `invalid upstream connection string: ${why}`, hint });
  try {
    if (dsn.length > maxLength || /\p{Cc}/u.test(dsn)) return invalid("it is too long or contains a control character");
    if (secretsIn(dsn).length > 0) return invalid("it contains a password; use a password file on every node");
    const hosts = expandHosts(dsn).map(parseConninfo);
    return hosts.every((host) => host.get("host") || host.get("hostaddr")) ? null : invalid("it names no host");
  } catch (error) {
    return invalid(describeError(error));
  }
}

function commandProblem(command: string, major: number): UpstreamProblem | null {
  if (major < firstWithReloadableArchive / 10_000) {
    const message = `PostgreSQL ${major} cannot change restore_command without a restart, so it cannot follow an archive`;
    return { message, hint: "Use --upstream alone." };
  }
  const isValid =
    command.includes("%f") && command.includes("%p") && command.length <= maxLength && !/\p{Cc}/u.test(command);
  if (isValid) return null;
  return {
    message: "invalid restore command",
    hint: 'Use one line that copies %f to %p, such as "cp /archive/%f %p".',
  };
}
