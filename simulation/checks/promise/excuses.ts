/**
 * Every case in which the simulator or the chaos test lets a lost commit or a wrong row pass. Each quotes its line of
 * docs/concepts/guarantees.md. A new one needs an operator's explicit choice, or a reason from physics.
 */

export const excuses = {
  asynchronousMode: {
    guarantee: "When the primary's host or storage is lost, so are the commits that the promoted standby lacks.",
  },
  leftQuorumMode: {
    guarantee: "If you leave quorum mode, even the commits that you made in it are no longer guaranteed.",
  },
  acceptedLoss: {
    guarantee: "In quorum mode, an acknowledged commit is never lost without an operator's consent",
  },
  restore: {
    guarantee: "A restore to an earlier point, and the demotion of the whole cluster, count as such consent.",
  },
  droppedAndUnreachable: {
    guarantee:
      "The one exception is that a disk has dropped the commit, and no node with a good copy can be reached when the cluster chooses its next primary.",
  },
  promotedWithDamage: {
    guarantee:
      "Such a node is promoted only if it is the only data node or an operator accepts the loss, and it can then have wrong rows.",
  },
  postgresReplaysWrongly: {
    guarantee: "PostgreSQL can replay a database's file copy wrongly in a new clone",
  },
} as const satisfies Record<string, { readonly guarantee: string }>;

export type Excuse = keyof typeof excuses;
