/** `config import-patroni`: prints a document for `config apply`, and a report on standard error. */

import { buffer } from "node:stream/consumers";
import { readBytes } from "../../storage/limited-read.js";
import { unreadable } from "../client/credentials.js";
import { printable } from "../output/formats.js";
import { shellCommand } from "../output/shell.js";
import type { Terminal } from "../output/terminal.js";
import { yaml } from "../output/yaml.js";
import { type Conversion, convertPatroni } from "./convert.js";
import { parseSource } from "./source.js";

export async function runImportPatroni(files: readonly string[], terminal: Terminal): Promise<void> {
  const sources = files.map(async (file) => {
    if (file === "-") return parseSource("standard input", await buffer(process.stdin));
    return parseSource(file, await readBytes(file).catch((error: unknown) => unreadable(error, file, "the path")));
  });
  const conversion = convertPatroni(await Promise.all(sources));
  terminal.print(yaml(conversion.document));
  for (const line of report(conversion)) terminal.note(printable(line));
}

function report({ unmapped, notes, options }: Conversion): string[] {
  const sections = new Map<string, string[]>();
  for (const [line, entries] of Map.groupBy(unmapped, ({ path, reason }) => `${path}: ${reason}`)) {
    sections.getOrInsert(`Not converted from ${entries.map(({ file }) => file).join(", ")}:`, []).push(line);
  }
  if (notes.length > 0) sections.set("Review:", [...notes]);
  for (const [node, words] of options) sections.set(`Options for init or join on ${node}:`, [shellCommand(words)]);
  return [...sections].flatMap(([title, lines]) => [title, ...lines.map((line) => `  ${line}`)]);
}
