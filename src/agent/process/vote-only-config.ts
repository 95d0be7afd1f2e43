/**
 * What the stand-in needs to know, which votes for this node while it has no server: it has no supervisor to ask. Each agent
 * keeps it for the next start.
 */

import { readFile } from "node:fs/promises";
import { join } from "node:path";
import * as v from "valibot";
import { describeError } from "../../control/errors.js";
import type { AgentConfig } from "../../control/types.js";
import { voteOnlyFile } from "../../postgres/prepare/index.js";
import { writeFileAtomically } from "../../storage/index.js";
import { AgentError } from "../errors.js";
import { configSchema } from "./supervisor-link.js";

/** Paths of secrets, no secrets; and nothing that has to do with the server. */
export async function saveVoteOnlyConfig(config: AgentConfig): Promise<void> {
  const kept: AgentConfig = {
    ...config,
    bootstrap: false,
    advertiseDsn: "",
    replicationUser: "",
    markerKey: "",
    onRoleChange: "",
    prePromote: "",
    server: { ...config.server, postmasterPid: 0 },
  };
  const path = join(config.stateDir, voteOnlyFile);
  const text = `${JSON.stringify(kept)}\n`;
  // Mostly it is as it was, and on a full volume there is no room for another one.
  if ((await readFile(path, "utf8").catch(() => "")) !== text) await writeFileAtomically(path, text, 0o600);
}

/** @throws AgentError when there is nothing that can be used */
export async function readVoteOnlyConfig(
  stateDir: string,
  standsInFor: NonNullable<AgentConfig["standsInFor"]>,
): Promise<AgentConfig> {
  const path = join(stateDir, voteOnlyFile);
  try {
    const config = v.parse(configSchema, JSON.parse(await readFile(path, "utf8")));
    // The directory may have been moved, and is named anew for each run.
    return { ...config, stateDir, standsInFor };
  } catch (error) {
    throw new AgentError("no-configuration", `could not use file ${path}: ${describeError(error)}`, "", {
      cause: error,
    });
  }
}
