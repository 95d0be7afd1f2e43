/** Keeps a copy of the pg_hba.conf block that admits the other nodes, and puts the block back if the file loses it. */
import { join } from "node:path";
import { errorCode } from "../../storage/errors.js";
import { appendLines, splitLines } from "../formats/config-file.js";
import { readBytes, writeBytes } from "./files.js";
import { hbaBegin, hbaEnd } from "./settings.js";
import { contentLines } from "./start-settings.js";

/** Kept beside postgresql.conf, because finding the state directory requires a valid configuration. */
const copyName = "pg_replica.hba";
const notice = "# Written by pg_replica, which restores this block in pg_hba.conf. Edit it there.\n";
const comesFirst = "# It precedes all other rules.\n";

/** An empty block is saved like any other, which is how an operator does without the rules. */
export async function keepMemberRules(
  hbaFile: string,
  configDirectory: string,
  onRepair: (message: string) => void,
): Promise<void> {
  const text = await readBytes(hbaFile);
  const copyFile = join(configDirectory, copyName);
  const saved = await readBytes(copyFile);
  const found = findBlock(text);
  if (found !== null) {
    const copy = `${notice}${contentLines(found.before).length === 0 ? comesFirst : ""}${found.lines.join("\n")}\n`;
    if (copy !== saved) await writeBytes(copyFile, copy).catch(ignoreReadOnly);
    return;
  }
  const block = findBlock(saved);
  // The server rejects a file without rules and keeps the old ones. Half a block is an edit by hand.
  if (block === null || contentLines(text).length === 0 || text.includes(hbaBegin) || text.includes(hbaEnd)) return;
  if (contentLines(block.lines.join("\n")).length === 0) return;
  const after = saved.includes(comesFirst) ? appendLines("", block.lines) + text : appendLines(text, block.lines);
  await writeBytes(hbaFile, after, text);
  onRepair(
    `restored the rules that admit the other nodes in "${hbaFile}"; if the file comes from a template, add the block to it`,
  );
}

/** The lines include both markers, and have no line endings. */
function findBlock(text: string): { readonly before: string; readonly lines: readonly string[] } | null {
  const lines = splitLines(text).map((line) => line.replace(/\r?\n$/, ""));
  const begin = lines.findIndex((line) => line.trim() === hbaBegin);
  const end = lines.findIndex((line) => line.trim() === hbaEnd);
  if (begin < 0 || end < begin) return null;
  return { before: lines.slice(0, begin).join("\n"), lines: lines.slice(begin, end + 1) };
}

/** Nothing could be restored in such a directory either. */
function ignoreReadOnly(error: unknown): void {
  if (errorCode(error) !== "EACCES" && errorCode(error) !== "EROFS") throw error;
}
