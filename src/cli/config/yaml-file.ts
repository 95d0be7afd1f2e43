/** Reads and writes the cluster configuration as YAML, of which JSON is a subset. */
import { isMap, isNode, isScalar, isSeq, LineCounter, parseDocument as parseYaml, stringify, visit } from "yaml";
import { ConfigError, isErrorAt, type Path, parseDocument, tooLarge } from "../../control/config/input.js";
import { type ConfigDocument, maxDocumentBytes } from "../../control/state/config.js";
import { decodeText, withUnixLineEnds } from "../../control/values/text.js";
import { errorCode } from "../../storage/errors.js";
import { FileTooLargeError, readBytes, readStream } from "../../storage/limited-read.js";
import { CliError, describeError } from "../errors.js";

export interface ConfigFile {
  readonly document: ConfigDocument;
  /** Adds the file name and line number to an error about one of the document's entries. */
  readonly locate: (error: unknown) => unknown;
}

/** Leaves room for comments and indentation. */
const maxFileBytes = 2 * maxDocumentBytes;

/** Quotes what YAML 1.1 readers such as Ansible would take for a boolean. */
export function toYaml(document: ConfigDocument): string {
  return stringify(document, { lineWidth: 0, version: "1.1", blockQuote: false });
}

/** @param file "-" for standard input @throws CliError */
export async function readConfigFile(file: string): Promise<ConfigFile> {
  const name = file === "-" ? "standard input" : file;
  const text = decodeText(await readLimited(file, name));
  if (text === null) throw invalid(`${name} is not valid UTF-8`, "Convert it, for example with iconv.");
  return parseConfigFile(text, name);
}

async function readLimited(file: string, name: string): Promise<Buffer> {
  try {
    return await (file === "-" ? readStream(process.stdin, name, maxFileBytes) : readBytes(file, maxFileBytes));
  } catch (error) {
    if (error instanceof FileTooLargeError) throw invalid(`${name}: ${tooLarge().message}`);
    const cause = errorCode(error) === "ENOENT" ? "no such file" : describeError(error);
    throw new CliError("unreadable", `could not read "${name}": ${cause}`);
  }
}

function invalid(message: string, hint = ""): CliError {
  return new CliError("invalid-config", message, hint);
}

/** @throws CliError */
export function parseConfigFile(original: string, name: string): ConfigFile {
  const text = withUnixLineEnds(original);
  const lineCounter = new LineCounter();
  const at = (offset: number) => `${name} line ${lineCounter.linePos(offset).line}`;
  // The library's own excerpts could show a secret.
  const yaml = parseYaml(text, { lineCounter, prettyErrors: false, merge: true });
  const [problem] = [...yaml.errors, ...yaml.warnings];
  if (problem !== undefined) {
    const cause = problem.code === "MULTIPLE_DOCS" ? "expected a single document" : problem.message.split(": ")[0];
    throw invalid(`${at(problem.pos[0])}: invalid YAML: ${cause}`);
  }
  // A failed command in a pipe must not erase the configuration.
  if (yaml.contents === null) throw invalid(`${name} is empty`, 'To remove the whole configuration, apply "{}".');
  visit(yaml, {
    // PostgreSQL interprets numbers itself: 0600 is octal.
    Scalar(_key, node) {
      if (typeof node.value === "number") node.value = node.source;
    },
  });
  const locate = (error: unknown): unknown => {
    if (!(error instanceof ConfigError || (error instanceof CliError && error.code === "invalid-config"))) return error;
    const entry = entriesOf(yaml.contents, []).find(({ path }) => isErrorAt(error.message, path));
    return invalid(`${entry === undefined ? name : at(entry.offset)}: ${error.message}`, error.hint);
  };
  try {
    return { document: parseDocument(yaml.toJS()), locate };
  } catch (error) {
    if (error instanceof ConfigError) throw locate(error);
    throw invalid(`${name}: invalid YAML alias`, 'Quote values that begin with "*".');
  }
}

function entriesOf(node: unknown, parent: Path): Array<{ readonly path: Path; readonly offset: number }> {
  const entry = (key: string | number, start: unknown, value: unknown) => {
    const path = [...parent, key];
    return [{ path, offset: (isNode(start) && start.range?.[0]) || 0 }, ...entriesOf(value, path)];
  };
  if (isSeq(node)) return node.items.flatMap((item, index) => entry(index, item, item));
  return isMap(node)
    ? node.items.flatMap(({ key, value }) => (isScalar(key) ? entry(String(key.value), key, value) : []))
    : [];
}
