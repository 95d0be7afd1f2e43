/** The entry point of agent/agent.cjs, which contains only what a running agent needs. */

import { dirname } from "node:path";
import { openInstalledParts } from "../agent/process/installed-parts.js";
import { runAgent } from "../agent/process/main.js";
import { joinFeatures } from "./features.js";

/** Called by the code that scripts/bundle/agent.mjs generates. */
export function main(openFeatures: (directory: string) => void): void {
  const directory = dirname(process.argv[1] ?? "");
  joinFeatures();
  void runAgent(() => {
    openFeatures(directory);
    return openInstalledParts(directory);
  });
}
