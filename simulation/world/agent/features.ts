/** Joins the features, and loads their code now: an import() during a schedule would take real time. */
import { agentFeatures } from "../../../src/agent/features.js";
import { joinFeatures } from "../../../src/app/features.js";

joinFeatures();
await Promise.all(agentFeatures.parts.map((feature) => feature.load()));
