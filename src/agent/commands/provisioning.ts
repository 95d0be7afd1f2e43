/** The commands of a node that `setup` created. Their work on credential files is in adapters/provisioning. */
import * as v from "valibot";
import { joinTokenId, maxTokenLifetimeSeconds, maxTokenUses } from "../../control/membership/join-tokens.js";
import { CommandError } from "../errors.js";
import { command } from "../requests/command.js";
import { accepted, namedMember } from "../requests/context.js";
import type { Host, Provisioner } from "../requests/host.js";
import {
  applicantSchema,
  grantSchema,
  inheritedConfigSchema,
  standingSchema,
  tokenRowSchema,
} from "../requests/provisioning-messages.js";
import { checkedByHandler, noArgs, nodeArg, noResult, onlyNode } from "../requests/schemas.js";
import { cancelForReplacement, yieldingOperation } from "./replacement.js";

interface ProvisionedNode {
  readonly selfName: string;
  readonly host: Pick<Host, "provisioner">;
}

function provisionerOf({ host, selfName }: ProvisionedNode): Provisioner {
  const provisioner = host.provisioner();
  if (provisioner !== null) return provisioner;
  throw notProvisioned(selfName);
}

export function notProvisioned(node: string): CommandError {
  const hint = 'Run "pg_replica secure", which gives a running cluster join tokens, certificate renewal and rotation.';
  return new CommandError("not-provisioned", `pg_replica does not manage the credentials of node "${node}"`, hint);
}

const upTo = (max: number) => v.pipe(v.number(), v.minValue(1), v.maxValue(max));

export const createToken = command({
  args: v.object({ uses: v.pipe(upTo(maxTokenUses), v.integer()), ttl: upTo(maxTokenLifetimeSeconds) }),
  result: v.string(),
  permission: "admin",
  runsOn: "receiver",
  requires: provisionerOf,
  async run(context, limits, node) {
    const yielding = yieldingOperation(context);
    if (yielding !== undefined) await cancelForReplacement(context, yielding, "the creation of a join token");
    return provisionerOf(node).createToken(context, limits);
  },
});

export const listTokens = command({
  args: noArgs,
  result: v.array(tokenRowSchema),
  permission: "read",
  runsOn: "receiver",
  requires: provisionerOf,
  run: (context, _args, node) => provisionerOf(node).listTokens(context),
});

export const revokeToken = command({
  args: v.object({ id: checkedByHandler<string>() }),
  result: noResult,
  permission: "admin",
  runsOn: "receiver",
  requires: provisionerOf,
  async run(context, { id }) {
    const token = context.state().joinTokens?.find(({ hash }) => joinTokenId(hash) === id);
    if (token === undefined) {
      throw new CommandError("join-token-unknown", "there is no such join token", 'See "pg_replica token list".');
    }
    accepted(context, await context.submit({ type: "revokeJoinToken", hash: token.hash }));
    return null;
  },
});

export const enroll = command({
  args: applicantSchema,
  result: v.nullable(v.union([grantSchema, standingSchema])),
  permission: "joinToken",
  runsOn: "receiver",
  requires: provisionerOf,
  run: (context, applicant, node) => provisionerOf(node).enroll(context, applicant),
});

export const signCertificate = command({
  args: v.object({ node: nodeArg, request: checkedByHandler<string>() }),
  result: v.string(),
  permission: "admin",
  restrict(caller, { node }) {
    if (!("certifies" in caller) || caller.certifies(String(node))) return;
    throw new CommandError("wrong-certificate", "a node can renew only its own certificate");
  },
  runsOn: "receiver",
  requires: provisionerOf,
  run: (context, args, node) => provisionerOf(node).signCertificate(context, args.node, String(args.request)),
});

export const renewCertificate = command({
  args: noArgs,
  result: v.string(),
  permission: "admin",
  runsOn: "receiver",
  requires: provisionerOf,
  run: (_context, _args, node) => provisionerOf(node).renewCertificate(),
});

/** Returns the configuration of the member in `node`, or of this node without that argument. */
export const inheritedConfig = command({
  args: onlyNode,
  result: inheritedConfigSchema,
  permission: "admin",
  runsOn: "receiver",
  requires: provisionerOf,
  async run(context, args, node) {
    if (args.node === undefined || args.node === node.selfName) return provisionerOf(node).inheritedConfig();
    return v.parse(
      inheritedConfigSchema,
      await context.askMember(namedMember(context, args.node), "inheritedConfig", {}),
    );
  },
});
