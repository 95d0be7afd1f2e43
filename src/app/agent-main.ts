/** The entry point of agent/agent.cjs, which contains only what a running agent needs. */

import { dirname } from "node:path";
import { openInstalledParts } from "../agent/adapters/installed-parts.js";
import { runAgent } from "../agent/adapters/main.js";
import { joinFeatures } from "./features.js";

joinFeatures();
void runAgent(() => openInstalledParts(dirname(process.argv[1] ?? "")));
