/** The part of the feature that an agent loads at first use. */

import type { FeatureCode } from "../../../agent/features.js";
import type { RotationNode } from "./commands.js";
import {
  confirmRotation,
  dismissRotation,
  newCredentials,
  roleVerifiers,
  rotationStatus,
  rotationStep,
  secretInUse,
} from "./commands.js";
import { CredentialKeeper } from "./keeper.js";
import { firstCredentials, type SecuringNode, securingStatus, securingStep } from "./securing.js";
import { rotation } from "./steps.js";

const commands = {
  rotationStatus,
  rotationStep,
  confirmRotation,
  dismissRotation,
  newCredentials,
  secretInUse,
  roleVerifiers,
  securingStatus,
  securingStep,
  firstCredentials,
};
type OwnCommands = typeof commands;

declare module "../../../agent/api/table.js" {
  interface Commands extends OwnCommands {}
}

export const code: FeatureCode<RotationNode & SecuringNode> = {
  commands,
  steps: rotation,
  async start(member) {
    const { access, runningFeatures } = member;
    const store = await access.credentials?.open();
    const securer = await access.credentials?.openSecurer();
    const credentials = () => (store && access.credentials?.areOwn() ? store : null);
    const keeper = new CredentialKeeper({ ...member, credentials, view: () => member.view() });
    const byKey = () =>
      runningFeatures()
        .find((feature) => feature.poolersByKey)
        ?.poolersByKey?.() ?? {};
    return {
      node: { ...member, credentials, securer, credentialKeeper: keeper, poolers: { byKey } },
      poll: () => keeper.poll(),
      pollEveryMs: 500,
      hasWork: () => keeper.isActive,
    };
  },
};
