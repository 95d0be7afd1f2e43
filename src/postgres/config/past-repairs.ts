/** Finds the repairs of rejected configuration that the operator must review. */
import { type Finding, warning } from "../../control/values/findings.js";
import { directiveOfLine } from "../formats/config-file.js";
import { locationSettings, mentions } from "./lost-values.js";
import { disabledPrefix, keptSuffix, movedPrefix } from "./rejected-lines.js";
import type { ConfigLine, ConfigTree } from "./tree.js";

const check = "repair";
const restore = 'Correct and restore the line, delete the lines marked "kept by pg_replica" below it, and reload.';

export function checkPastRepairs({ lines }: ConfigTree): Finding[] {
  const findings: Finding[] = [];
  for (const [index, line] of lines.entries()) {
    if (line.text.startsWith(movedPrefix)) findings.push(movedFile(line));
    if (line.text.startsWith(disabledPrefix)) findings.push(...disabledLine(line, lines.slice(index + 1)));
  }
  return findings;
}

function movedFile({ file, text }: ConfigLine): Finding {
  const backup = directiveOfLine(`backup ${text.slice(movedPrefix.length)}`)?.value;
  const problem = `the server could not read "${file}", so the agent renamed it to "${backup}" and kept only the values in force`;
  return warning(check, "config_file", problem, "Make it readable by the server's user, rename it back, and reload.");
}

function disabledLine({ file, number, text: marked }: ConfigLine, later: readonly ConfigLine[]): Finding[] {
  const text = marked.slice(disabledPrefix.length);
  const place = `line ${number} of "${file}"`;
  const name = directiveOfLine(text)?.name ?? "";
  const below = later.filter((line) => line.file === file);
  const end = below.findIndex((line) => !line.text.endsWith(keptSuffix));
  const isOptional = below.slice(0, end).some(({ directive }) => directive?.name === "include_if_exists");
  if (isOptional) {
    const effect = name === "include_dir" ? "files added to the directory are ignored" : "the file is now optional";
    const problem = `the agent replaced the ${name} on ${place} because a file could not be read; ${effect}`;
    return [warning(check, "config_file", problem, restore)];
  }
  if (["include", "include_dir", "include_if_exists"].some((directive) => mentions({ text }, directive))) {
    const problem = `the agent disabled the include on ${place}, so its files are no longer read`;
    return [warning(check, "config_file", problem, restore)];
  }
  return locationSettings
    .filter((setting) => mentions({ text }, setting) && !later.some(({ directive }) => directive?.name === setting))
    .map((setting) =>
      warning(check, setting, `the agent disabled ${place}, so a restart may use another ${setting}`, restore),
    );
}
