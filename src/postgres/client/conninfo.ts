/**
 * Parses, edits and formats libpq connection strings, following "Connection Strings" and "The Password File" in
 * PostgreSQL's manual. The meaning of the parameters is left to libpq (libpq.ts).
 */
import { statSync } from "node:fs";
import { homedir, userInfo } from "node:os";
import { join } from "node:path";
import type { ClientConfig } from "pg";
import { readTextSync } from "../../storage/limited-read.js";

/** An invalid connection string. The message never quotes a value, which could be a password. */
export class ConninfoError extends Error {
  override readonly name = "ConninfoError";
  constructor(
    readonly code: "CONNINFO_SYNTAX" | "CONNINFO_KEYWORD" | "CONNINFO_VALUE" | "CONNINFO_UNSUPPORTED",
    message: string,
    /** Position of the error, counted from 1, or null if it has none. */
    readonly position: number | null,
  ) {
    super(position === null ? message : `${message} (character ${position} of the connection string)`);
  }
}

/** Every keyword that libpq 13 to 19 recognizes. PostgreSQL's own tools would reject any other. */
const keywords: ReadonlySet<string> = new Set(
  (
    "service user password passfile channel_binding connect_timeout dbname host hostaddr port client_encoding " +
    "options application_name fallback_application_name keepalives keepalives_idle keepalives_interval " +
    "keepalives_count tcp_user_timeout sslmode sslcompression sslcert sslkey sslcertmode sslpassword sslrootcert " +
    "sslcrl sslcrldir sslsni requirepeer require_auth min_protocol_version max_protocol_version " +
    "ssl_min_protocol_version ssl_max_protocol_version sslnegotiation gssencmode krbsrvname gsslib gssdelegation " +
    "replication target_session_attrs load_balance_hosts scram_client_key scram_server_key oauth_issuer " +
    "oauth_client_id oauth_client_secret oauth_scope oauth_ca_file sslkeylogfile servicefile authtype tty requiressl"
  ).split(" "),
);

const secretKeywords: ReadonlySet<string> = new Set([
  "password",
  "sslpassword",
  "oauth_client_secret",
  "scram_client_key",
  "scram_server_key",
]);

/** isspace() of the C locale, which is what libpq uses. */
const isBlank = (character: string | undefined): boolean =>
  character !== undefined && " \t\n\v\f\r".includes(character);

/**
 * Reads a libpq connection string: `keyword=value ...` or a `postgresql://` URI (several hosts allowed).
 * If a keyword is repeated, the last value applies, as in libpq.
 * @throws ConninfoError
 */
export function parseConninfo(text: string): Map<string, string> {
  if (text.includes("\0")) {
    throw new ConninfoError("CONNINFO_SYNTAX", "a zero byte is not allowed", text.indexOf("\0") + 1);
  }
  return /^postgres(?:ql)?:\/\//.test(text) ? parseUri(text) : parseKeywordValue(text);
}

function parseKeywordValue(text: string): Map<string, string> {
  const result = new Map<string, string>();
  let previous: string | null = null;
  let at = 0;
  const skipBlanks = () => {
    while (isBlank(text[at])) at += 1;
  };
  for (;;) {
    skipBlanks();
    if (at >= text.length) return result;
    const keywordAt = at;
    while (at < text.length && text[at] !== "=" && !isBlank(text[at])) at += 1;
    const keyword = text.slice(keywordAt, at);
    skipBlanks();
    if (text[at] !== "=") {
      throw new ConninfoError("CONNINFO_SYNTAX", `missing "=" after ${nameWord(keyword, previous)}`, keywordAt + 1);
    }
    at += 1;
    skipBlanks();
    const value = readValue(text, at, keyword);
    at = value.end;
    store(result, keyword, value.text, keywordAt, previous);
    previous = keyword;
  }
}

/** Quotes `word` for a message, unless it could be the rest of a password that contains a space. */
function nameWord(word: string, previous: string | null): string {
  if (previous !== null && secretKeywords.has(previous)) {
    return `the word that follows "${previous}=..." (quote a value that contains spaces)`;
  }
  return `"${word}"`;
}

function readValue(text: string, start: number, keyword: string): { text: string; end: number } {
  const quoted = text[start] === "'";
  let value = "";
  let at = quoted ? start + 1 : start;
  for (;;) {
    const character = text[at];
    if (character === undefined) {
      if (!quoted) return { text: value, end: at };
      throw new ConninfoError("CONNINFO_SYNTAX", `the quoted value of "${keyword}" is unterminated`, start + 1);
    }
    if (quoted ? character === "'" : isBlank(character)) return { text: value, end: quoted ? at + 1 : at };
    if (character === "\\") {
      // A trailing backslash is dropped, as in libpq.
      value += text[at + 1] ?? "";
      at += 2;
    } else {
      value += character;
      at += 1;
    }
  }
}

function store(result: Map<string, string>, keyword: string, value: string, at: number, previous: string | null) {
  if (!keywords.has(keyword)) {
    const shown = nameWord(keyword, previous);
    throw new ConninfoError("CONNINFO_KEYWORD", `${shown} is not a libpq connection option`, at + 1);
  }
  result.set(keyword, value);
}

function parseUri(text: string): Map<string, string> {
  const result = new Map<string, string>();
  const put = (keyword: string, start: number, end: number) => {
    if (end > start) result.set(keyword, decodePercent(text.slice(start, end), start));
  };
  let at = parseUriUser(text, text.indexOf("://") + 3, put);
  const hosts: string[] = [];
  const ports: string[] = [];
  const listAt = at;
  for (;;) {
    const place = parseUriHost(text, at);
    hosts.push(place.host);
    ports.push(place.port);
    at = place.end;
    if (text[at] !== ",") break;
    at += 1;
  }
  if (hosts.join(",") !== "") result.set("host", decodePercent(hosts.join(","), listAt));
  if (ports.join(",") !== "") result.set("port", decodePercent(ports.join(","), listAt));
  if (text[at] === "/") {
    const end = indexOfAny(text, "?", at);
    put("dbname", at + 1, end);
    at = end;
  }
  if (text[at] === "?") parseUriParameters(text, at + 1, result);
  return result;
}

/** Reads `user[:password]@` if present and returns the position of the host list. */
function parseUriUser(text: string, start: number, put: (keyword: string, start: number, end: number) => void): number {
  const end = indexOfAny(text, "@/", start);
  if (text[end] !== "@") return start;
  const userEnd = indexOfAny(text, ":@", start);
  put("user", start, userEnd);
  if (text[userEnd] === ":") put("password", userEnd + 1, end);
  return end + 1;
}

function parseUriHost(text: string, start: number): { host: string; port: string; end: number } {
  let host: string;
  let at: number;
  if (text[start] === "[") {
    at = text.indexOf("]", start);
    if (at < 0) throw new ConninfoError("CONNINFO_SYNTAX", 'missing "]" after the IPv6 address', start + 1);
    host = text.slice(start + 1, at);
    if (host === "") throw new ConninfoError("CONNINFO_SYNTAX", "the IPv6 address between [ and ] is empty", start + 1);
    at += 1;
    if (at < text.length && !":/?,".includes(text[at] as string)) {
      throw new ConninfoError("CONNINFO_SYNTAX", 'after "]" only ":", "/", "?" or "," may follow', at + 1);
    }
  } else {
    at = indexOfAny(text, ":/?,", start);
    host = text.slice(start, at);
  }
  if (text[at] !== ":") return { host, port: "", end: at };
  const end = indexOfAny(text, "/?,", at + 1);
  return { host, port: text.slice(at + 1, end), end };
}

function parseUriParameters(text: string, start: number, result: Map<string, string>): void {
  let at = start;
  let previous: string | null = null;
  while (at < text.length) {
    const end = indexOfAny(text, "&", at);
    const equals = text.indexOf("=", at);
    if (equals < 0 || equals >= end) {
      throw new ConninfoError("CONNINFO_SYNTAX", 'a parameter of the URI has no "="', at + 1);
    }
    if (text.slice(equals + 1, end).includes("=")) {
      const message = 'a parameter of the URI has a second "=" (write %3D inside a value)';
      throw new ConninfoError("CONNINFO_SYNTAX", message, text.indexOf("=", equals + 1) + 1);
    }
    const keyword = decodePercent(text.slice(at, equals), at);
    const value = decodePercent(text.slice(equals + 1, end), equals + 1);
    // JDBC's spelling, which libpq accepts in this one form.
    if (keyword === "ssl" && value === "true") result.set("sslmode", "require");
    else store(result, keyword, value, at, previous);
    previous = keyword;
    at = end + 1;
  }
}

function indexOfAny(text: string, characters: string, start: number): number {
  for (let at = start; at < text.length; at += 1) {
    if (characters.includes(text[at] as string)) return at;
  }
  return text.length;
}

function decodePercent(text: string, offset: number): string {
  const bad = /%(?![0-9a-fA-F]{2})/.exec(text);
  if (bad !== null) {
    throw new ConninfoError(
      "CONNINFO_SYNTAX",
      '"%" must be followed by two hexadecimal digits',
      offset + bad.index + 1,
    );
  }
  const zero = text.indexOf("%00");
  if (zero >= 0) throw new ConninfoError("CONNINFO_SYNTAX", "%00 is not allowed", offset + zero + 1);
  try {
    return decodeURIComponent(text);
  } catch {
    throw new ConninfoError("CONNINFO_SYNTAX", "the percent-encoded bytes are not UTF-8", offset + 1);
  }
}

/** Writes `keyword=value` pairs, quoted so that `parseConninfo` (and libpq) gives the same pairs back. */
export function formatConninfo(parameters: ReadonlyMap<string, string>): string {
  return [...parameters].map(([keyword, value]) => `${keyword}=${quoteValue(keyword, value)}`).join(" ");
}

function quoteValue(keyword: string, value: string): string {
  if (value.includes("\0")) throw new ConninfoError("CONNINFO_VALUE", `"${keyword}" contains a zero byte`, null);
  if (value !== "" && !/[ \t\n\v\f\r'\\]/.test(value)) return value;
  return `'${value.replace(/[\\']/g, "\\$&")}'`;
}

/** Returns `dsn` in keyword/value form with the given parameters set, or removed if they are null. */
export function withParameters(dsn: string, changes: Readonly<Record<string, string | null>>): string {
  const parameters = parseConninfo(dsn);
  for (const [keyword, value] of Object.entries(changes)) {
    if (!keywords.has(keyword)) {
      throw new ConninfoError("CONNINFO_KEYWORD", `"${keyword}" is not a libpq connection option`, null);
    }
    if (value === null) parameters.delete(keyword);
    else parameters.set(keyword, value);
  }
  return formatConninfo(parameters);
}

/** The database that holds the promotion marker. libpq's default, the role's name, does not exist for a replication role. */
export function databaseOf(dsn: string): string {
  return parseConninfo(dsn).get("dbname") || "postgres";
}

/** Returns the keywords in `dsn` whose values are secret. */
export function secretsIn(dsn: string): string[] {
  return [...parseConninfo(dsn).keys()].filter((keyword) => secretKeywords.has(keyword));
}

export function withoutSecrets(dsn: string): string {
  return withParameters(dsn, Object.fromEntries(secretsIn(dsn).map((keyword) => [keyword, null])));
}

/** Formats `dsn` for messages, without secrets. A string that cannot be parsed is not shown at all. */
export function describeConninfo(dsn: string): string {
  try {
    // An unescaped "/" in the password of a URI turns a part of it into the port.
    expandHosts(dsn);
    return withoutSecrets(dsn);
  } catch {
    return "(unreadable connection string)";
  }
}

/**
 * Returns one connection string for each host in `dsn`, in order. Parameters that `dsn` omits stay omitted, so that
 * libpq can take them from a service file or the environment.
 * @throws ConninfoError
 */
export function expandHosts(dsn: string): string[] {
  const parameters = parseConninfo(dsn);
  const list = (keyword: string) => (parameters.get(keyword) || undefined)?.split(",");
  const [hosts, addresses, ports = []] = [list("host"), list("hostaddr"), list("port")];
  for (const port of ports) parsePort(port);
  const count = (addresses ?? hosts)?.length;
  if (count === undefined) return [formatConninfo(parameters)];
  if (hosts !== undefined && hosts.length !== count) {
    const message = `${hosts.length} names in "host" do not match ${count} addresses in "hostaddr"`;
    throw new ConninfoError("CONNINFO_VALUE", message, null);
  }
  if (ports.length > 1 && ports.length !== count) {
    throw new ConninfoError("CONNINFO_VALUE", `${ports.length} ports in "port" do not match ${count} hosts`, null);
  }
  return Array.from({ length: count }, (_, index) => {
    const single = new Map(parameters);
    for (const [keyword, values] of Object.entries({ host: hosts, hostaddr: addresses, port: ports })) {
      const value = values?.[index];
      if (value !== undefined) single.set(keyword, value);
    }
    return formatConninfo(single);
  });
}

const plainKeywords = ["host", "port", "user", "dbname", "password", "passfile", "application_name", "options"];

/**
 * Configures node-postgres for an unencrypted login to a server on this host. Use `withConnection` for any other server.
 * @throws ConninfoError if `dsn` has several hosts, or a parameter that only libpq implements
 */
export function toClientConfig(dsn: string, overrides: ClientConfig = {}): ClientConfig {
  const parameters = parseConninfo(dsn);
  const unsupported = [...parameters.keys()].find((keyword) => !plainKeywords.includes(keyword));
  if (unsupported !== undefined) {
    throw new ConninfoError("CONNINFO_UNSUPPORTED", `"${unsupported}" is not supported for a local login`, null);
  }
  if (expandHosts(dsn).length > 1) {
    throw new ConninfoError("CONNINFO_VALUE", "the string must name one server, not several hosts", null);
  }
  return {
    ...passwordKey(parameters),
    password: findPassword(dsn),
    application_name: parameters.get("application_name"),
    options: parameters.get("options"),
    ssl: false,
    ...overrides,
  };
}

/** Returns the password for the first host in `dsn` from the string, PGPASSWORD or the password file. */
export function findPassword(dsn: string): string | undefined {
  const parameters = parseConninfo(expandHosts(dsn)[0] ?? dsn);
  return (
    parameters.get("password") ||
    process.env.PGPASSWORD ||
    lookUpPassword(passwordFile(parameters), passwordKey(parameters))
  );
}

function passwordKey(parameters: ReadonlyMap<string, string>): PasswordKey {
  const user = parameters.get("user") || process.env.PGUSER || userInfo().username;
  return {
    host: parameters.get("host") || process.env.PGHOST || parameters.get("hostaddr") || defaultSocketDirectory(),
    port: parsePort(parameters.get("port") ?? process.env.PGPORT ?? ""),
    database: parameters.get("dbname") || process.env.PGDATABASE || user,
    user,
  };
}

function parsePort(text: string): number {
  if (text === "") return 5432;
  const port = /^\s*\+?\d+\s*$/.test(text) ? Number(text) : 0;
  if (port < 1 || port > 65535) {
    throw new ConninfoError("CONNINFO_VALUE", 'a port in "port" is not a number from 1 to 65535', null);
  }
  return port;
}

/** libpq's default is set at build time; Debian and Red Hat use the first one, PostgreSQL's own builds the second. */
function defaultSocketDirectory(): string {
  return statSync("/var/run/postgresql", { throwIfNoEntry: false })?.isDirectory() ? "/var/run/postgresql" : "/tmp";
}

function passwordFile(parameters: ReadonlyMap<string, string>): string {
  return parameters.get("passfile") || process.env.PGPASSFILE || join(homedir(), ".pgpass");
}

interface PasswordKey {
  readonly host: string;
  readonly port: number;
  readonly database: string;
  readonly user: string;
}

/**
 * The password for a connection from a password file, by libpq's rules: first line that matches, `*` matches anything,
 * `localhost` stands for the default socket directory, a file that others can read is ignored.
 */
export function lookUpPassword(path: string, key: PasswordKey): string | undefined {
  if (!isPrivateFile(path)) return undefined;
  const host = key.host === defaultSocketDirectory() ? "localhost" : key.host;
  const wanted = [host, String(key.port), key.database, key.user];
  for (const line of readTextSync(path).split(/\r?\n/)) {
    if (line.startsWith("#")) continue;
    const fields = splitPasswordLine(line);
    if (fields === null) continue;
    if (wanted.every((value, index) => fields[index] === "*" || unescapeField(fields[index]) === value)) {
      return unescapeField(fields[4]);
    }
  }
  return undefined;
}

/** Like libpq, ignore a file that cannot be accessed, such as one in another user's home directory. */
function isPrivateFile(path: string): boolean {
  try {
    const stat = statSync(path);
    return stat.isFile() && (stat.mode & 0o077) === 0;
  } catch {
    return false;
  }
}

/** Returns the five fields with their backslashes, because `\*` is not a wildcard. An unescaped colon ends the password. */
function splitPasswordLine(line: string): string[] | null {
  const match = /^((?:\\.|[^:\\])*):((?:\\.|[^:\\])*):((?:\\.|[^:\\])*):((?:\\.|[^:\\])*):((?:\\.?|[^:\\])*)/.exec(
    line,
  );
  return match === null ? null : match.slice(1);
}

function unescapeField(field: string | undefined): string {
  return (field ?? "").replace(/\\(.)/g, "$1");
}

/** True if a connection with this string fails unless it is encrypted with TLS. */
export function requiresTls(dsn: string): boolean {
  return /^(require|verify-)/.test(parseConninfo(dsn).get("sslmode") ?? "");
}
