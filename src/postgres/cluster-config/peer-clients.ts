/** Describes the logins that the other nodes make to this server, in the terms that pg_hba.conf matches. */
import { createHash, createHmac, pbkdf2 } from "node:crypto";
import { lookup, lookupService } from "node:dns/promises";
import { networkInterfaces } from "node:os";
import { promisify } from "node:util";
import { splitAddress } from "../../control/diagnosis/view.js";
import type { Client } from "../../control/hba/clients.js";
import { networkBits, networkContains } from "../../control/hba/network.js";
import { anyHashMethods, type HbaRule, passwordMethods } from "../../control/hba/rules.js";
import type { Member } from "../../control/state/member.js";
import { roleOf } from "../access/session-settings.js";
import type { Inspect } from "../access/types.js";
import { databaseOf, findPassword, parseConninfo, withParameters } from "../client/conninfo.js";
import { requiresChannelBinding } from "../client/required-tls.js";
import { memberName } from "../replication/slots.js";
import type { Membership } from "./types.js";

const roleSql = `
WITH RECURSIVE granted (oid) AS (
  SELECT oid FROM pg_authid WHERE rolname = $1
  UNION SELECT roleid FROM pg_auth_members m JOIN granted g ON m.member = g.oid)
SELECT ARRAY(SELECT pg_get_userbyid(oid) FROM granted) AS roles,
       (SELECT rolpassword FROM pg_authid WHERE rolname = $1) AS verifier`;

const patternsSql = `SELECT entry FROM unnest($1::text[]) entry WHERE $2::text COLLATE "C" ~ substr(entry, 2)`;

/** Shows a node's real source address, which NAT or a second interface can make differ from the advertised one. */
const sendersSql = `
SELECT host(client_addr) AS address FROM pg_stat_replication WHERE client_addr IS NOT NULL AND application_name = $1`;

export async function peerClients(
  inspect: Inspect,
  { self, peers }: Membership,
  rules: readonly HbaRule[],
): Promise<Array<Client & { readonly node: string }>> {
  const user = roleOf(self.dsn);
  const sslmode = parseConninfo(self.dsn).get("sslmode") ?? "prefer";
  const [role] = await inspect<{ roles: string[]; verifier: string | null }>(roleSql, [user]);
  const namesHosts = rules.some(
    ({ address }) => networkBits(address) === null && !/^(all|same(host|net)|)$/.test(address),
  );
  const matching = async (field: "databases" | "users", name: string) => {
    const entries = [...new Set(rules.flatMap((rule) => rule[field]))].filter((entry) => entry.startsWith("/"));
    return (await inspect<{ entry: string }>(patternsSql, [entries, name])).map(({ entry }) => entry);
  };
  const patterns = {
    databases: await matching("databases", databaseOf(self.dsn)),
    users: await matching("users", user),
  };
  const shared = { user, roles: role?.roles ?? [], patterns, sslmode, needsScram: requiresChannelBinding(self.dsn) };
  const clients = [];
  for (const peer of peers) {
    const senders = await inspect<{ address: string }>(sendersSql, [memberName(peer.id)]);
    const addresses = senders.length > 0 ? senders.map(({ address }) => address) : await advertisedAddresses(peer);
    for (const database of [null, databaseOf(self.dsn)]) {
      // The peer's password file cannot be read from here, but each node checks its own in the same way.
      const password = findPassword(withParameters(peer.dsn, { user, dbname: database ?? "replication" }));
      const passwordMethods = await methodsPassed(user, password, role?.verifier ?? "");
      for (const address of addresses) {
        const aliases = await aliasesOf(address, namesHosts);
        clients.push({ ...shared, node: peer.name, address, aliases, database, passwordMethods });
      }
    }
  }
  return clients;
}

async function advertisedAddresses({ address, dsn }: Member): Promise<string[]> {
  const parameters = parseConninfo(dsn);
  const hosts = parameters.get("hostaddr") || parameters.get("host") || splitAddress(address).host;
  const addresses: string[] = [];
  for (const host of hosts.split(",")) {
    const found = await lookup(host, { all: true }).catch(() => []);
    // A connection to any address in 127/8 comes from 127.0.0.1.
    addresses.push(...found.map((entry) => (entry.address.startsWith("127.") ? "127.0.0.1" : entry.address)));
  }
  return addresses;
}

async function aliasesOf(address: string, withHostName: boolean): Promise<string[]> {
  const interfaces = Object.values(networkInterfaces()).flatMap((list) => list ?? []);
  const reverse = withHostName ? await lookupService(address, 0).catch(() => null) : null;
  const forward = reverse === null ? [] : await lookup(reverse.hostname, { all: true }).catch(() => []);
  const isConfirmed = forward.some((found) => networkContains(found.address, address));
  return [
    ...(interfaces.some((own) => networkContains(own.address, address)) ? ["samehost"] : []),
    ...(interfaces.some(({ cidr }) => networkContains(cidr ?? "", address)) ? ["samenet"] : []),
    ...(reverse !== null && isConfirmed ? [reverse.hostname.toLowerCase()] : []),
  ];
}

/** Checks a password against pg_authid.rolpassword. The SCRAM server key is defined in RFC 5802. */
async function methodsPassed(user: string, password: string | undefined, verifier: string): Promise<string[]> {
  if (password === undefined) return [];
  if (verifier.startsWith("md5")) {
    const hash = createHash("md5").update(`${password}${user}`).digest("hex");
    return verifier === `md5${hash}` ? [...anyHashMethods] : [];
  }
  const [, iterations, salt = "", serverKey] = /^SCRAM-SHA-256\$(\d+):(.+)\$.+:(.+)$/.exec(verifier) ?? [];
  if (iterations === undefined) return [];
  const salted = await promisify(pbkdf2)(
    password.normalize("NFKC"),
    Buffer.from(salt, "base64"),
    Number(iterations),
    32,
    "sha256",
  );
  const isRight = createHmac("sha256", salted).update("Server Key").digest("base64") === serverKey;
  return isRight ? [...passwordMethods] : [];
}
