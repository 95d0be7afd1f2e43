/** Gives a cluster the credentials that `setup` creates, and replaces them (docs/internals/rotation.md). */

import { stat } from "node:fs/promises";
import { isProvisioned, rotationFiles } from "../../agent/adapters/provisioning/files.js";
import { once } from "../../agent/features.js";
import { absentIsNull } from "../../storage/disk.js";
import type { Feature } from "../feature.js";
import { rotationAgent } from "./agent/feature.js";
import { anonymousCredentials } from "./http/anonymous.js";
import { rotationState } from "./state/feature.js";

const exists = async (file: string): Promise<boolean> => (await absentIsNull(stat(file))) !== null;

export const rotation: Feature = {
  state: rotationState,
  agent: rotationAgent,
  adapter: ({ agent, server, provisioning, runTask }) => ({
    credentials: {
      areOwn: () => isProvisioned(agent.config()),
      // Only the running feature creates these files, so no failover has to look at a volume that may have stalled.
      areChanging: once(async () => (await exists(rotationFiles.staged)) || exists(rotationFiles.peerKeys)),
      async open() {
        const { CredentialFiles } = await import("./adapters/credential-files.js");
        return new CredentialFiles(agent, server, provisioning, runTask);
      },
      async openSecurer() {
        const { NodeSecurer } = await import("./adapters/securer.js");
        return new NodeSecurer(agent, server, provisioning, runTask);
      },
    },
  }),
  http: { anonymous: { credentials: anonymousCredentials } },
  tasks: () => import("./tasks/table.js"),
  cli: () => import("./cli/program.js"),
};
