/**
 * Settings for the vote-only agent, which runs while the server is down and has no supervisor to ask. Each regular
 * agent saves them for the next start.
 */

import { join } from "node:path";
import * as v from "valibot";
import type { AgentConfig } from "../../control/config/agent-config.js";
import { describeError } from "../../control/errors.js";
import { voteOnlyFile } from "../../postgres/prepare/index.js";
import { writeFileAtomically } from "../../storage/index.js";
import { readText } from "../../storage/limited-read.js";
import { AgentError } from "../errors.js";
import { type VoteOnlyPurpose, withoutServer } from "../runtime/mode.js";
import { configSchema } from "./supervisor-link.js";

export async function saveVoteOnlyConfig(config: AgentConfig): Promise<void> {
  const path = join(config.stateDir, voteOnlyFile);
  const text = `${JSON.stringify(withoutServer(config))}\n`;
  // Skip the write if nothing has changed, which is the usual case. It would fail on a full volume.
  if ((await readText(path).catch(() => "")) !== text) await writeFileAtomically(path, text, 0o600);
}

/** @throws AgentError if the file is missing or invalid */
export async function readVoteOnlyConfig(stateDir: string, standsInFor: VoteOnlyPurpose): Promise<AgentConfig> {
  const path = join(stateDir, voteOnlyFile);
  try {
    const config = v.parse(configSchema, JSON.parse(await readText(path)));
    // Use the caller's path, because the directory may have moved.
    return { ...config, stateDir, standsInFor };
  } catch (error) {
    throw new AgentError("no-configuration", `could not use file ${path}: ${describeError(error)}`, "", {
      cause: error,
    });
  }
}
