// Takes commands from the manual, so that tests and benchmarks run what it says.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

/** Returns the text between a heading of a page in docs/ and the next heading. */
export function sectionOf(page: string, heading: string): string {
  const sections = readFileSync(`docs/${page}`, "utf8").split(/^##+ /m);
  return sections.find((text) => text.startsWith(`${heading}\n`)) ?? assert.fail(`${page} has no "${heading}"`);
}

/** Returns the contents of a section's code blocks. */
export function blocksIn(page: string, heading: string): string[] {
  return [...sectionOf(page, heading).matchAll(/^```\w+\n(.*?)\n```/gms)].map(([, block = ""]) => block);
}
