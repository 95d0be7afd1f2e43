/** Parses a Patroni configuration file, and tracks which of its keys the conversion has used. */
import { LineCounter, parseDocument, visit } from "yaml";
import { isMapping } from "../../control/config/input.js";
import { decodeText, withUnixLineEnds } from "../../control/values/text.js";
import { CliError } from "../errors.js";

/** A value in a file. Scalars are strings, and Booleans are "on" and "off". */
export class Entry {
  readonly #children = new Map<string, Entry>();
  #isUsed = false;
  #reason: string | undefined;

  constructor(
    readonly file: string,
    readonly value: unknown,
    readonly path: readonly string[] = [],
  ) {
    for (const [key, item] of isMapping(value) ? Object.entries(value) : []) {
      this.#children.set(key, new Entry(file, item, [...path, key]));
    }
  }

  get key(): string {
    return this.path.at(-1) ?? "";
  }

  get exists(): boolean {
    return this.value !== undefined && this.value !== null;
  }

  /** Returns the entry at a dotted path. It may not exist. */
  at(path: string): Entry {
    const child = (parent: Entry, key: string) => parent.#children.get(key) ?? new Entry(this.file, undefined);
    return path.split(".").reduce(child, this);
  }

  children(): Entry[] {
    return [...this.#children.values()];
  }

  /** Returns the value and marks it as converted. */
  use(): unknown {
    this.#isUsed = true;
    return this.value;
  }

  text(): string | undefined {
    if (typeof this.value === "string") return String(this.use());
    if (this.exists) this.reject("expected a single value");
    return undefined;
  }

  reject(reason: string): void {
    this.#reason = reason;
  }

  /** Lists every key that was rejected or never used, so that nothing is dropped silently. */
  leftovers(explain: (path: string) => string | undefined): Array<{ path: string; reason: string }> {
    if (this.#reason === undefined && (this.#isUsed || !this.exists)) return [];
    const path = this.path.join(".");
    const reason = this.#reason ?? explain(path);
    if (reason === undefined && isMapping(this.value))
      return this.children().flatMap((child) => child.leftovers(explain));
    return [{ path, reason: reason ?? "no equivalent" }];
  }
}

/** @throws CliError */
export function parseSource(file: string, bytes: Uint8Array): Entry {
  const root = new Entry(file, parseYaml(file, bytes));
  if (typicalKeys.some((key) => root.at(key).exists)) return root;
  const hint = 'Specify patroni.yml or the output of "patronictl show-config".';
  throw invalidFile(file, "it is not a Patroni configuration", hint);
}

function invalidFile(file: string, cause: string, hint: string): CliError {
  return new CliError("bad-config", `could not import "${file}": ${cause}`, hint);
}

/** Reads YAML as Patroni does: version 1.1, in which the last of two equal keys wins. @throws CliError */
export function parseYaml(file: string, bytes: Uint8Array): unknown {
  const invalid = (cause: string, hint: string) => invalidFile(file, cause, hint);
  const text = decodeText(bytes);
  if (text === null) throw invalid("the file is not valid UTF-8", "Convert it, for example with iconv.");
  const lineCounter = new LineCounter();
  const options = { version: "1.1", uniqueKeys: false, prettyErrors: false, logLevel: "error", lineCounter } as const;
  const document = parseDocument(withUnixLineEnds(text), options);
  const [error] = document.errors;
  if (error !== undefined) {
    // The parser's own message can quote the file, which contains passwords.
    const cause = syntaxErrors[error.code] ?? "invalid YAML";
    throw invalid(`${cause} at line ${lineCounter.linePos(error.pos[0]).line}`, correctLine);
  }
  visit(document, {
    Scalar(role, scalar) {
      const { value, source = "" } = scalar;
      if (value === null || typeof value === "string" || typeof value === "symbol") return;
      // PyYAML does not read "y" and "n" as Booleans. Numbers keep their spelling, so that 0600 stays octal.
      if (role === "key" || /^[yn]$/i.test(source)) scalar.value = source;
      else if (typeof value === "boolean") scalar.value = value ? "on" : "off";
      else scalar.value = source.replaceAll("_", "");
    },
  });
  try {
    // The round trip rejects an alias that refers to its own parent.
    return JSON.parse(JSON.stringify(document.toJS()));
  } catch {
    throw invalid("an alias is undefined, invalid or expands too often", 'Quote values that begin with "*".');
  }
}

const typicalKeys = [
  "scope",
  "bootstrap",
  "postgresql",
  "ttl",
  "loop_wait",
  "slots",
  "synchronous_mode",
  "maximum_lag_on_failover",
];
const correctLine = "Correct the line and try again.";
const syntaxErrors: Readonly<Record<string, string>> = {
  TAB_AS_INDENT: "a tab is used for indentation",
  BAD_INDENT: "inconsistent indentation or an unclosed bracket",
  BAD_ALIAS: 'a value that begins with "*" or "&" is not quoted',
  MULTIPLE_DOCS: "a second YAML document begins",
};
