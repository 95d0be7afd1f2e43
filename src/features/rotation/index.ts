/** Replaces the credentials that `setup` created (docs/internals/rotation.md). */

import { statSync } from "node:fs";
import { isProvisioned, rotationFiles } from "../../agent/process/provisioning/files.js";
import type { Feature } from "../feature.js";
import { rotationAgent } from "./agent/feature.js";
import { rotationState } from "./state/feature.js";

export const rotation: Feature = {
  state: rotationState,
  agent: rotationAgent,
  adapter: ({ agent, server, provisioning, runTask }) => ({
    credentials: {
      areOwn: () => isProvisioned(agent.config()),
      areChanging: async () =>
        [rotationFiles.staged, rotationFiles.peerKeys].some((file) => statSync(file, { throwIfNoEntry: false })),
      async open() {
        const { CredentialFiles } = await import("./process/credential-files.js");
        return new CredentialFiles(agent, server, provisioning, runTask);
      },
    },
  }),
  tasks: () => import("./tasks/table.js"),
  cli: () => import("./cli/program.js"),
};
