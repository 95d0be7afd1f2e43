/** Follows the include directives of a configuration. Unlike PostgreSQL, it carries on past any error. */
import { readdir } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { readText } from "../../storage/limited-read.js";
import { type Directive, directiveOfLine } from "../formats/config-file.js";

/** A line of a file, as raw text (see `readRawFile`). */
export interface ConfigLine {
  readonly file: string;
  readonly number: number;
  readonly text: string;
  /** Null for comments, blank lines and lines that do not begin with a name. */
  readonly directive: Directive | null;
}

export interface ConfigTree {
  /** The files that could be read, including empty ones. */
  readonly files: ReadonlySet<string>;
  /** Their contents as UTF-8, so that `readStartSettings` need not read them again. */
  readonly texts: ReadonlyMap<string, string>;
  /** In the order in which PostgreSQL applies them. */
  readonly lines: readonly ConfigLine[];
  /** The include directives that lead back to a file that is being read. */
  readonly cycles: readonly ConfigLine[];
}

export interface Omissions {
  readonly line?: Pick<ConfigLine, "file" | "number">;
  /** Files and directories. */
  readonly paths?: ReadonlySet<string>;
}

/** PostgreSQL's limit. */
const maxIncludeDepth = 10;

export async function readConfigTree(roots: readonly string[], omit: Omissions = {}): Promise<ConfigTree> {
  const texts = new Map<string, string>();
  const lines: ConfigLine[] = [];
  const cycles: ConfigLine[] = [];

  async function targetsOf(file: string, directive: Directive): Promise<string[]> {
    const path = resolve(dirname(file), directive.value);
    if (omit.paths?.has(path)) return [];
    return directive.name === "include_dir" ? filesInDirectory(path).catch(() => []) : [path];
  }

  async function read(file: string, parents: readonly string[]): Promise<void> {
    if (parents.length > maxIncludeDepth || omit.paths?.has(file)) return;
    const raw = await readText(file, "latin1").catch(() => null);
    if (raw === null) return;
    texts.set(file, Buffer.from(raw, "latin1").toString());
    const open = [...parents, file];
    for (const [index, text] of raw.split("\n").entries()) {
      const line = { file, number: index + 1, text, directive: directiveOfLine(text) };
      if (file === omit.line?.file && line.number === omit.line.number) continue;
      lines.push(line);
      if (line.directive === null || !isInclude(line.directive.name)) continue;
      for (const target of await targetsOf(file, line.directive)) {
        if (open.includes(target)) cycles.push(line);
        else await read(target, open);
      }
    }
  }

  for (const root of roots) await read(root, []);
  return { files: new Set(texts.keys()), texts, lines, cycles };
}

export function isInclude(name: string): boolean {
  return /^include(?:_if_exists|_dir)?$/.test(name);
}

/** The files that include_dir reads, in its order. */
export async function filesInDirectory(directory: string): Promise<string[]> {
  return (await readdir(directory, { withFileTypes: true }))
    .filter((entry) => /^[^.].*\.conf$/s.test(entry.name) && !entry.isDirectory())
    .map(({ name }) => join(directory, name))
    .sort((a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b)));
}
