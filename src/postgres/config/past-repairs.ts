/** Finds the repairs of rejected configuration that the operator must review, including the faulty ones of release 0.3.0. */
import { stat } from "node:fs/promises";
import { isSensitive } from "../../control/config/secrets.js";
import { type Finding, warning } from "../../control/values/findings.js";
import { directiveOfLine } from "../formats/config-file.js";
import { locationSettings, mentions } from "./lost-values.js";
import { disabledPrefix, keptSuffix, movedPrefix } from "./rejected-lines.js";
import type { ConfigLine, ConfigTree } from "./tree.js";

const check = "repair";
const restore = 'Correct and restore the line, delete the lines marked "kept by pg_replica" below it, and reload.';

export async function checkPastRepairs({ lines }: ConfigTree): Promise<Finding[]> {
  const findings: Finding[] = [];
  for (const [index, line] of lines.entries()) {
    if (line.text.startsWith(movedPrefix)) findings.push(movedFile(line));
    if (line.text.startsWith(disabledPrefix)) findings.push(...disabledLine(line, lines.slice(index + 1)));
    if (await isExposed(line)) findings.push(exposedValue(line));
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
    const fix = `${restore} If release 0.3.0 disabled it, do so before a restart, which could select another hba_file.`;
    return [warning(check, "config_file", problem, fix)];
  }
  return locationSettings
    .filter((setting) => mentions({ text }, setting) && !later.some(({ directive }) => directive?.name === setting))
    .map((setting) =>
      warning(check, setting, `the agent disabled ${place}, so a restart may use another ${setting}`, restore),
    );
}

async function isExposed({ file, text, directive }: ConfigLine): Promise<boolean> {
  if (directive === null || !text.endsWith(keptSuffix) || !isSensitive(directive.name, directive.value)) return false;
  return ((await stat(file)).mode & 0o044) !== 0;
}

function exposedValue({ file, number, directive }: ConfigLine): Finding {
  const name = directive?.name ?? "";
  const problem = `the agent wrote the value of "${name}" to line ${number} of "${file}", which other users can read`;
  const fix =
    "Delete the line and the file's .bak copies. Release 0.3.0 may have taken the value from a private file, so change any secret in it.";
  return warning(check, name, problem, fix);
}
