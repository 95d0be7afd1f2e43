/**
 * Renders a server log for a report. A log can quote anything: statements, data, commands and their output. So instead of
 * searching for secrets, this keeps only numbers and the words that the programs themselves contain.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { getSystemErrorMap } from "node:util";
import { runProgram } from "../../postgres/os/system.js";
import { maxLargeFileBytes, readBytes } from "../../storage/limited-read.js";
import { removed } from "./redact.js";

/** Words in lower case. */
export type Vocabulary = ReadonlySet<string>;

const tools = ["postgres", "pg_rewind", "pg_basebackup", "pg_replica_libpq", "pg_replica_supervise"];
const libraries = ["pg_replica.so", "libpqwalreceiver.so"];
/** From libpq, the C library, the shell and systemd, whose files have no fixed place. */
const systemWords =
  "refused accepting unexpectedly abnormally probably supplied unreachable temporarily killed aborted fault " +
  "deactivated consumed scheduled counter reloaded left-over unclean indicates deficiencies oom oom-kill killer exit-code";

/** Any other punctuation makes a word unknown, as it does in a password. */
const word = /[^\s"'`,;:=()[\]{}/.@<>\\|]+/g;
const harmless = [
  /^[^\p{L}\p{N}]{1,3}$/u,
  // Amounts, dates and times.
  /^[-+#$]?\d[\d+-]*(T\d\d|Z|%|[kMGT]?B|[mu]?s|min|h|d)?$/,
  // Halves of LSNs, SQLSTATEs and WAL files.
  /^([0-9A-F]{1,8}|\d\dP\d\d|[0-9A-F]{24})$/,
  /^pg_replica_\w+$/,
];
/** SQL and its parameters may consist of known words and numbers. PostgreSQL indents the further lines of a message. */
const statement =
  /((?:STATEMENT|QUERY): {2}|\bstatement: |\b(?:execute|parse|bind) \S+: |\b[pP]arameters: |SQL (?:statement|expression|assignment) |process was running: ).*(?:\n\t.*)*/g;

export function vocabularyOf(texts: Iterable<string>): Vocabulary {
  const words = new Set<string>();
  for (const text of texts) {
    for (const [found] of text.matchAll(/\w[\w-]*/g)) words.add(found.toLowerCase());
  }
  return words;
}

/** Returns the text of the programs that write to the server log. One that cannot be read only makes the log less legible. */
export async function programTexts(bindir: string): Promise<string[]> {
  const configured = await runProgram(join(bindir, "pg_config"), ["--pkglibdir"]).catch(() => null);
  const libdir = configured?.stdout.trim() || join(bindir, "..", "lib");
  const files = [
    ...tools.map((name) => join(bindir, name)),
    ...libraries.map((name) => join(libdir, name)),
    // The bundle, or the standalone executable that contains it.
    process.argv.slice(1, 2).find(existsSync) ?? process.execPath,
  ];
  const contents = await Promise.all(files.map((file) => readBytes(file, maxLargeFileBytes).catch(() => "")));
  // Machine code would add thousands of short random words.
  const strings = contents.map((content) => (content.toString("latin1").match(/[\t\n -~]{6,}/g) ?? []).join("\n"));
  return [...strings, systemWords, [...getSystemErrorMap().values()].join(" ")];
}

export function publicLog(text: string, vocabulary: Vocabulary): string {
  const isKnown = (found: string) =>
    vocabulary.has(found.replace(/^-+|[?!]$/g, "").toLowerCase()) || harmless.some((pattern) => pattern.test(found));
  return text
    .replace(statement, `$1${removed}`)
    .split(removed)
    .map((part) => part.replace(word, (found) => (isKnown(found) ? found : removed)))
    .join(removed);
}
