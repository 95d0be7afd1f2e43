/** Reads the commands of docs/tutorial.md, and compares its samples of output with the real output. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

export interface TutorialCommand {
  readonly host: string;
  readonly command: string;
  /** The output that the page shows, or "". */
  readonly sample: string;
}

/** Each block begins with a comment that names its machines. A text block after it has the output of its last command. */
export function commandsOf(heading: string): TutorialCommand[] {
  const sections = readFileSync("docs/tutorial.md", "utf8").split(/^## (?:\d\. )?/m);
  const section = sections.find((text) => text.startsWith(`${heading}\n`)) ?? assert.fail(`no step "${heading}"`);
  const blocks = section.matchAll(/^```sh\n(.*?)\n```(?:\n\n```text\n(.*?)\n```)?/gms);
  return [...blocks].flatMap(([, block = "", sample = ""]) => {
    const [comment = "", ...commands] = block.split("\n");
    const hosts = comment.match(/db\d|app/g) ?? assert.fail(`the block names no machine: ${block}`);
    return hosts.flatMap((host) =>
      commands.map((command, at) => ({ host, command, sample: at === commands.length - 1 ? sample : "" })),
    );
  });
}

/** Hides what differs between runs: tokens, sizes, words with a digit, the Raft leader, the warning of an old release, and the widths of columns. */
function generalize(line: string): string {
  return line
    .replace(/pgr1\.\S+/, "TOKEN")
    .replace(/[\w./-]*\d[\w./-]*( (bytes|[kMG]?B)\b)?/g, "0")
    .replace(/All checks passed/, "All checks passed")
    .replace("| leader", "| voter")
    .replace(/([ -])\1+/g, "$1")
    .trim();
}

/** Fails unless the output has lines that begin like those of the sample, in their order. */
export function expectSample(output: string, sample: string): void {
  const lines = output.split(/[\r\n]+/).map(generalize);
  let next = 0;
  for (const line of sample.split("\n")) {
    const start = generalize(line.replace(/\.{3}$/, ""));
    if (start === "") continue;
    next = lines.findIndex((text, at) => at >= next && text.startsWith(start)) + 1;
    assert(next > 0, `docs/tutorial.md shows "${line}", but the output is:\n${output}`);
  }
}
