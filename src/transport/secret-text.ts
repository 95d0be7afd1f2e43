/** Parses files that hold a cluster secret or an HTTP token. Error messages and warnings never quote their contents. */

const minSecretBytes = 16;
/** A rotation needs two secrets. Many more suggest that the setting names the wrong file. */
const maxSecrets = 4;
const generateHint = "Generate one with: openssl rand -hex 32";

/** Only "#" needs no following space, because generated secrets can begin with the other markers. */
const comment = /^(?:#|(?:;+|\/{2,}|-{2,})(?:\s|$)|-----(?:BEGIN|END) )/;
/** Marks a line as a secret although it looks like a comment. */
const literalPrefix = "literal:";

export class SecretTextError extends Error {
  override readonly name = "SecretTextError";
  constructor(
    readonly code: "weak-secret" | "too-many-secrets" | "bad-token",
    message: string,
    readonly hint: string,
  ) {
    super(message);
  }
}

export interface ClusterSecrets {
  /** At least one. The node authenticates with the first and accepts all of them. */
  readonly secrets: readonly Buffer[];
  readonly warnings: readonly string[];
}

interface Line {
  readonly number: number;
  readonly text: string;
}

/** @param file names the file in messages @throws SecretTextError */
export function parseSecretFile(content: Buffer, file: string): ClusterSecrets {
  const lines = secretLines(content, file);
  if (lines.length > maxSecrets) {
    throw new SecretTextError(
      "too-many-secrets",
      `${file} holds ${lines.length} lines with secrets, but at most ${maxSecrets} are allowed`,
      "Remove the secrets that no node uses any more.",
    );
  }
  const raw = nonblankLines(content.toString()).map(({ text }) => Buffer.from(text));
  if (raw.length === 1 && utf16ByteOrder(content) !== null) {
    // Decoding this file would change the secret of a working cluster.
    const warning = `${file} is a single line of UTF-16 and is used without conversion; every node needs an identical copy`;
    return { secrets: raw, warnings: [warning] };
  }
  return {
    secrets: lines.map((line) => Buffer.from(secretOf(line))),
    warnings: lines.flatMap((line) => ambiguity(line, lines.length, file)),
  };
}

/** @param file names the file in messages @throws SecretTextError if a node would not start with the result */
export function formatSecretFile(secrets: readonly string[], file: string): string {
  const text = secrets.map((secret) => `${comment.test(secret) ? literalPrefix : ""}${secret}\n`).join("");
  parseSecretFile(Buffer.from(text), file);
  return text;
}

/** @param file names the file in messages @throws SecretTextError */
export function parseTokenFile(content: Buffer, file: string): string {
  const [line, extra] = secretLines(content, file);
  if (extra !== undefined) {
    throw new SecretTextError(
      "bad-token",
      `${file} holds more than one token, in lines ${line.number} and ${extra.number}`,
      'Keep one token, and begin comments with "#".',
    );
  }
  const token = secretOf(line);
  // The token must fit into an Authorization header.
  if (/^[\x21-\x7e]+$/.test(token)) return token;
  throw new SecretTextError(
    "bad-token",
    `the token in line ${line.number} of ${file} contains spaces or non-ASCII characters`,
    generateHint,
  );
}

/**
 * Returns the lines that are neither blank nor comments. Password generators can produce a leading "#", so in a file
 * with no other secret, a single word that begins with "#" is not a comment.
 */
export function significantLines(content: Buffer): Line[] {
  const lines = nonblankLines(decode(content));
  const plain = lines.filter(({ text }) => !comment.test(text));
  return plain.length > 0 ? plain : lines.filter(({ text }) => /^#\S+$/.test(text) && /[\p{L}\p{N}]/u.test(text));
}

/** Returns those of `secrets` that a file still has, even if it is not valid otherwise. */
export function secretsStillIn(content: Buffer, secrets: readonly Uint8Array[]): Uint8Array[] {
  const lines = significantLines(content).map((line) => Buffer.from(secretOf(line)));
  return secrets.filter((secret) => lines.some((line) => line.equals(secret)));
}

/**
 * Detects UTF-16 by its byte order mark, or by the zero bytes of leading ASCII characters. A secret may be binary, so any
 * other rule would change the secret in some existing file.
 */
function utf16ByteOrder(content: Buffer): "little" | "big" | null {
  if (content.length % 2 !== 0) return null;
  const start = content.toString("hex", 0, 8);
  if (/^(?:fffe|(?:..00){4})/.test(start)) return "little";
  return /^(?:feff|(?:00..){4})/.test(start) ? "big" : null;
}

function decode(content: Buffer): string {
  const order = utf16ByteOrder(content);
  if (order === null) return content.toString();
  return (order === "big" ? Buffer.from(content).swap16() : content).toString("utf16le");
}

/** `trim` also removes carriage returns and byte order marks. */
function nonblankLines(text: string): Line[] {
  return text
    .split("\n")
    .map((line, index) => ({ number: index + 1, text: line.trim() }))
    .filter((line) => line.text !== "");
}

function secretLines(content: Buffer, file: string): [Line, ...Line[]] {
  const [first, ...rest] = significantLines(content);
  if (first === undefined) {
    throw new SecretTextError(
      "weak-secret",
      `${file} holds no secret: it is empty or has only comments`,
      `Lines must end with LF or CRLF. If a secret looks like a comment, write "${literalPrefix}" directly before it. ${generateHint}`,
    );
  }
  const weak = [first, ...rest].find((line) => Buffer.byteLength(secretOf(line)) < minSecretBytes);
  if (weak === undefined) return [first, ...rest];
  throw new SecretTextError(
    "weak-secret",
    `the secret in line ${weak.number} of ${file} is shorter than ${minSecretBytes} bytes`,
    generateHint,
  );
}

function secretOf({ text }: Line): string {
  const rest = text.slice(literalPrefix.length);
  return text.startsWith(literalPrefix) && comment.test(rest) ? rest : text;
}

function ambiguity({ number, text }: Line, count: number, file: string): string[] {
  const used = `line ${number} of ${file} is used as a secret`;
  if (comment.test(text)) {
    return [`${used} although it begins with "#"; prefix it with "${literalPrefix}" before adding another secret`];
  }
  const mayBeTitle = count > 1 && text.includes(" ") && !text.startsWith(literalPrefix);
  return mayBeTitle ? [`${used} although it contains spaces; if it is a comment, begin it with "#"`] : [];
}
