// The files whose conditions guard a promotion, a restart, a deletion or a commit's durability.

const names = (folder: string, list: string) => list.split(" ").map((name) => `src/${folder}/${name}.ts`);

export const guards: Readonly<Record<string, readonly string[]>> = {
  promotion: [
    ...names("control/failover", "completeness crash-wait election leader holder switchover lease positions"),
    ...names("control/failover", "sufficiency voters surrendered-vote schedule waits"),
    ...names("control/peers", "heard"),
    ...names("control/membership", "force-quorum maintenance"),
    ...names("control/failover/sites", "preference"),
    ...names("agent/failover", "exit-notice last-commit leader-loop pledge promote pacing reconciler"),
    ...names("agent/server", "lease node-record status"),
    ...names("agent", "server-exit"),
    ...names("agent/commands", "preflight switchover"),
    ...names("agent/api", "primary-health"),
    ...names("agent/membership", "split-brain"),
  ],
  "standby cluster": [
    ...names("control/standby", "apply history origin upstream verdict"),
    ...names("control/failover", "standby-leader"),
    ...names("agent/commands", "standby"),
    ...names("agent/standby", "compare plan"),
    ...names("agent/failover", "tracker"),
  ],
  restart: [
    ...names("control/server", "health restart-conditions restart-permit restart-turn shutdown-watch"),
    ...names("control/retention", "wal-space"),
    ...names("control/failover", "replacement"),
    ...names("features/proxy/state", "route"),
    ...names("control/operations", "apply conflict progress"),
    ...names("agent/server", "health restart-in-place restart-schedule shutdown"),
    ...names("agent/commands", "restart"),
    ...names("agent/failover", "switchover"),
    ...names("features/proxy/agent", "poolers"),
  ],
  deletion: [
    ...names("control/server", "clone-source"),
    ...names("control/failover/lineage", "lineage"),
    ...names("control/failover", "node catch-up rejoin-checks"),
    ...names("control/generation", "apply rules"),
    ...names("control/retention", "apply slot-rules"),
    ...names("agent/failover", "follow rejoin"),
    ...names("agent/commands", "node remove"),
    ...names("agent/server", "slots"),
    ...names("agent/retention", "archive-keeper local-slots retention slot-copier slot-recorder slot-validity"),
  ],
  durability: [
    ...names("control/durability", "rules mode"),
    ...names("control/failover/quorum", "set-change sync-set"),
    ...names("control/consensus", "state"),
    ...names("control/server", "successors"),
    ...names("agent/server", "successors sync-standbys"),
  ],
  configuration: [...names("control/config", "revisions"), ...names("agent/config", "applier change")],
};

export const guardFiles: readonly string[] = Object.values(guards).flat();
