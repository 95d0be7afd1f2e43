import { agentFeatures } from "../../../../src/agent/features.js";
import "../../../support/features.js";
import { type Commands, commands as core } from "../../../../src/agent/api/table.js";

const loaded = await Promise.all(agentFeatures.parts.map((feature) => feature.load()));

/** The commands of the core and of all features. */
export const commands: Commands = Object.assign({}, core, ...loaded.map((code) => code.commands));
