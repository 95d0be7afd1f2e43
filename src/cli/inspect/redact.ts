/** Taking secrets out of texts before they leave the machine. Pure. */

export const removed = "[removed]";

/** Shorter ones would take every other word away with them. */
const shortestSecret = 4;

/** Bounded, so that no text takes long. */
const letters = String.raw`[\w.-]{0,100}`;
/**
 * A name like PGPASSWORD, --repo-cipher-pass or AWS_SECRET_ACCESS_KEY. What ends in "file" names the place of a secret, and
 * password_encryption how one is kept.
 */
const secretName = String.raw`(?!${letters}(?:file|encryption)(?![\w.-]))${letters}(?:secret|token|pass|pwd|key|credential)${letters}`;

/**
 * In quotes of any kind, also doubled or escaped because the whole stands in others, or up to the next blank. A line that was cut
 * off ends without its quote.
 */
const value = String.raw`(?:'{2}(?:[^'\n]|'{4})+'{2}|'(?:[^'\\\n]|\\.|'')*'?|\\"[^"\n]*"?|"(?:[^"\\\n]|\\.)*"?|(?:\\.|[^\s'"\\])+)`;

/** Whatever looks like a secret, also when nobody knows its value. */
const patterns: ReadonlyArray<readonly [RegExp, string]> = [
  // Marked in pg_replica.cluster.conf.
  [/^([\w.]+ = )[^\n]*\t# sensitive$/gm, `$1${removed}`],
  // A setting, a variable of the shell, a connection string, an option: password=x, PGPASSWORD='x', --cipher-pass x.
  [new RegExp(String.raw`((?<![\w.-])${secretName}[ \t]*=[ \t]*)${value}`, "gi"), `$1${removed}`],
  [new RegExp(String.raw`((?<![\w.-])--(?!no-)${secretName}[ \t]+)(?!-)${value}`, "gi"), `$1${removed}`],
  // A header of a request: X-Vault-Token: x
  [/(\bX-[\w-]*(?:secret|token|pass|key)[\w-]*\s*:\s*)[^\s'"]+/gi, `$1${removed}`],
  // A URL: postgresql://user:x@host
  [/(\b[a-z][a-z0-9+.-]*:\/\/[^\s:@/'"]*:)[^\s@/'"]+(?=@)/gi, `$1${removed}`],
  // SQL that got into a log: ALTER ROLE u PASSWORD 'x'
  [/(\bPASSWORD\s+(?:E|U&)?)'(?:[^'\\]|\\.|'')*'/gi, `$1'${removed}'`],
  // What PostgreSQL keeps of passwords.
  [/\bSCRAM-SHA-256\$[^\s'",]+/g, removed],
  [/\bmd5[0-9a-f]{32}\b/g, removed],
  // A request.
  [/(\bAuthorization\s*[:=]\s*['"]?(?:Bearer|Basic)\s+)[^\s'"]+/gi, `$1${removed}`],
  [/(\bBearer\s+)[A-Za-z0-9._~+/=-]{8,}/g, `$1${removed}`],
  [/-----BEGIN [A-Z ]*PRIVATE KEY-----[\s\S]*?(?:-----END [A-Z ]*PRIVATE KEY-----|$)/g, removed],
  // Settings whose value is a secret or a command that prints one.
  [
    /(\b(?:ssl_passphrase_command|ldapbindpasswd|radiussecrets|pg_replica\.marker_key)\s*=?\s*)(?:'(?:[^']|'')*'|"[^"]*"|[^\s#]+)/gi,
    `$1${removed}`,
  ],
];

/** @param known values of secrets, each of which is removed wherever it stands */
export function redact(text: string, known: Iterable<string>): string {
  // The longest first: one may be a part of another.
  const values = [...new Set(known)]
    .filter(({ length }) => length >= shortestSecret)
    .sort((a, b) => b.length - a.length);
  const unknown = values.reduce((left, value) => left.replaceAll(value, removed), text);
  return patterns.reduce((left, [pattern, instead]) => left.replace(pattern, instead), unknown);
}

/** The values that configuration texts lead to: what `readFile` gives for the files of secrets that they name. */
export function secretsNamedIn(texts: readonly string[], readFile: (path: string) => string): string[] {
  const secrets: string[] = [];
  for (const text of texts) {
    for (const [, path = ""] of text.matchAll(/^\s*[\w.]*(?:secret|token|key)\w*_file\s*=?\s*'([^']+)'/gim)) {
      // Dropping these characters recovers ASCII text from a UTF-16 file.
      const value = readFile(path).replace(/[\0\uFFFD]/g, "");
      const lines = value.split("\n").map((line) => line.trim().replace(/^literal:/, ""));
      // A key is many lines, of which each is a part of the secret; while a secret is replaced, its file holds two.
      secrets.push(...lines.filter((line) => !line.startsWith("-----")));
    }
    for (const [, path = ""] of text.matchAll(/\bpassfile\s*=\s*'*([^\s']+)/gi)) {
      secrets.push(...passwordsOf(readFile(path)));
    }
    for (const [, password = ""] of text.matchAll(/password\s*=\s*'*([^\s']+)/gi)) secrets.push(password);
  }
  return secrets;
}

/** Of libpq's password file: host:port:database:user:password, where a backslash takes the meaning of ":" away. */
export function passwordsOf(passfile: string): string[] {
  return passfile.split(/\r?\n/).flatMap((line) => {
    const fields = /^(?:(?:[^:\\]|\\.)*:){4}(.*)$/.exec(line);
    const raw = fields?.[1] ?? "";
    return line.startsWith("#") || raw === "" ? [] : [raw, raw.replace(/\\(.)/g, "$1")];
  });
}
