/** Removes secrets from text before it leaves the machine. */
import { shellSettings } from "../../control/config/hooks.js";

export const removed = "[removed]";

/** Shorter values would match too many ordinary words. */
const shortestSecret = 4;

/** The length is bounded to limit backtracking. */
const letters = String.raw`[\w.-]{0,100}`;
/**
 * Matches names like PGPASSWORD, --repo-cipher-pass or AWS_SECRET_ACCESS_KEY. Names ending in "file" or "encryption"
 * are excluded, because they only say where or how a secret is stored.
 */
const secretName = String.raw`(?!${letters}(?:file|encryption)(?![\w.-]))${letters}(?:secret|token|pass|pwd|key|credential)${letters}`;

/**
 * Matches a quoted value, or an unquoted one up to the next space. Nested quotes may be doubled or escaped, and a
 * truncated line may lack the closing quote.
 */
const value = String.raw`(?:'{2}(?:[^'\n]|'{4})+'{2}|'(?:[^'\\\n]|\\.|'')*'?|\\"[^"\n]*"?|"(?:[^"\\\n]|\\.)*"?|(?:\\.|[^\s'"\\])+)`;

/** Patterns for secrets whose values are not known in advance. */
const patterns: ReadonlyArray<readonly [RegExp, string]> = [
  // Hooks in a node's own files, and commands that PostgreSQL logs. Any argument may be a secret, such as a webhook's URL.
  [
    new RegExp(String.raw`((?:${shellSettings.join("|")})(?:[ \t]*=[ \t]*|[ \t]+(?=')|\\?"+ changed to )).*`, "gi"),
    `$1${removed}`,
  ],
  [/(_command\\?"+ changed to ).*/g, `$1${removed}`],
  [/(_command )\\?".*"(?=: )/g, `$1${removed}`],
  // A stored history entry can hold the hook's output.
  [/(pg_replica\.pre_promote [^:"\n]*: )(?:[^"\\\n]|\\.)*/g, `$1${removed}`],
  [/(The failed archive command was: ).*/g, `$1${removed}`],
  // A setting, a variable of the shell, a connection string, an option: password=x, PGPASSWORD='x', --cipher-pass x.
  [new RegExp(String.raw`((?<![\w.-])${secretName}[ \t]*=[ \t]*)${value}`, "gi"), `$1${removed}`],
  [new RegExp(String.raw`((?<![\w.-])--(?!no-)${secretName}[ \t]+)(?!-)${value}`, "gi"), `$1${removed}`],
  // A header of a request: X-Vault-Token: x
  [/(\bX-[\w-]*(?:secret|token|pass|key)[\w-]*\s*:\s*)[^\s'"]+/gi, `$1${removed}`],
  // A URL: postgresql://user:x@host
  [/(\b[a-z][a-z0-9+.-]*:\/\/[^\s:@/'"]*:)[^\s@/'"]+(?=@)/gi, `$1${removed}`],
  // SQL that got into a log: ALTER ROLE u PASSWORD 'x'
  [/(\bPASSWORD\s+(?:E|U&)?)'(?:[^'\\]|\\.|'')*'/gi, `$1'${removed}'`],
  // PostgreSQL's password hashes.
  [/\bSCRAM-SHA-256\$[^\s'",]+/g, removed],
  [/\bmd5[0-9a-f]{32}\b/g, removed],
  // A request.
  [/(\bAuthorization\s*[:=]\s*['"]?(?:Bearer|Basic)\s+)[^\s'"]+/gi, `$1${removed}`],
  [/(\bBearer\s+)[A-Za-z0-9._~+/=-]{8,}/g, `$1${removed}`],
  [/-----BEGIN [A-Z ]*PRIVATE KEY-----[\s\S]*?(?:-----END [A-Z ]*PRIVATE KEY-----|$)/g, removed],
  // Settings whose value is a secret or a command that prints one.
  [
    /(\b(?:ssl_passphrase_command|ldapbindpasswd|radiussecrets|pg_replica\.marker_key)(?:[ \t]*=[ \t]*|[ \t]+))(?:'(?:[^'\n]|'')*'|"[^"\n]*"|[^\s#]+)/gi,
    `$1${removed}`,
  ],
];

/** @param known secret values to remove wherever they occur */
export function redact(text: string, known: Iterable<string>): string {
  // Remove the longest first, because one secret may contain another.
  const values = [...new Set(known)]
    .filter(({ length }) => length >= shortestSecret)
    .sort((a, b) => b.length - a.length);
  const unknown = values.reduce((left, value) => left.replaceAll(value, removed), text);
  return patterns.reduce((left, [pattern, instead]) => left.replace(pattern, instead), unknown);
}

/** Returns the secrets that configuration texts refer to, reading the files they name with `readFile`. */
export function secretsNamedIn(texts: readonly string[], readFile: (path: string) => string): string[] {
  const secrets: string[] = [];
  for (const text of texts) {
    for (const [, path = ""] of text.matchAll(/^\s*[\w.]*(?:secret|token|key)\w*_file\s*=?\s*'([^']+)'/gim)) {
      // Dropping these characters recovers ASCII text from a UTF-16 file.
      const value = readFile(path).replace(/[\0\uFFFD]/g, "");
      const lines = value.split("\n").map((line) => line.trim().replace(/^literal:/, ""));
      // Each line is secret: a key spans many lines, and a file holds two secrets during rotation.
      secrets.push(...lines.filter((line) => !line.startsWith("-----")));
    }
    for (const [, path = ""] of text.matchAll(/\bpassfile\s*=\s*'*([^\s']+)/gi)) {
      secrets.push(...passwordsOf(readFile(path)));
    }
    for (const [, password = ""] of text.matchAll(/password\s*=\s*'*([^\s']+)/gi)) secrets.push(password);
  }
  return secrets;
}

/** Parses libpq's password file: host:port:database:user:password, where a backslash escapes ":". */
export function passwordsOf(passfile: string): string[] {
  return passfile.split(/\r?\n/).flatMap((line) => {
    const fields = /^(?:(?:[^:\\]|\\.)*:){4}(.*)$/.exec(line);
    const raw = fields?.[1] ?? "";
    return line.startsWith("#") || raw === "" ? [] : [raw, raw.replace(/\\(.)/g, "$1")];
  });
}
