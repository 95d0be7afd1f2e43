/** The parts of an agent that runs from agent/agent.cjs, which are files beside it. */
import { openSync } from "node:fs";
import { join } from "node:path";
import { type PageFile, pageFiles } from "../../http/page.js";
import { readText } from "../../storage/limited-read.js";
import type { Parts } from "./parts.js";
import { inChildProcess } from "./tasks/child.js";

/** The files stay open, so that the agent keeps those of its own release when an upgrade replaces or removes them. */
export function openInstalledParts(directory: string): Parts {
  const open = (name: PageFile | "tasks.cjs") => openSync(join(directory, name), "r");
  const page = new Map(pageFiles.map((name) => [name, open(name)]));
  return {
    page: (name) => readText(`/proc/self/fd/${page.get(name)}`),
    tasks: inChildProcess(open("tasks.cjs")),
  };
}
