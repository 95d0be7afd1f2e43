// The files whose conditions guard a promotion, a restart, a deletion or a commit's durability.

const names = (folder: string, list: string) => list.split(" ").map((name) => `src/${folder}/${name}.ts`);

export const guards: Readonly<Record<string, readonly string[]>> = {
  promotion: [
    ...names("control/consensus", "ahead"),
    ...names("control/failover", "crash-wait election leader holder handover lease positions sufficiency tenure-end"),
    ...names("control/peers", "heard"),
    ...names("control/membership", "voters force-quorum maintenance surrendered-vote"),
    ...names("control/failover", "schedule waits"),
    ...names("control/failover/sites", "preference"),
    ...names("agent/failover", "exit-notice last-commit leader-loop lease node-record pledge promote"),
    ...names("agent/failover", "pacing reconciler server-exit"),
    ...names("agent", "commands/preflight commands/primary-health commands/switchover membership/split-brain"),
  ],
  "standby cluster": [
    ...names("control/standby", "apply history leader origin upstream verdict"),
    ...names("agent/standby", "commands compare plan tracker"),
  ],
  restart: [
    ...names("control/server", "health restart-conditions restart-permit restart-turn shutdown-watch"),
    ...names("control/failover", "replacement"),
    ...names("control/api", "route"),
    ...names("control/operations", "apply conflict progress"),
    ...names("agent/server", "health held-replay restart-in-place restart-schedule shutdown"),
    ...names("agent", "commands/restart failover/switchover api/poolers"),
  ],
  deletion: [
    ...names("control/failover/lineage", "clone-source lineage"),
    ...names("control/failover", "node"),
    ...names("control/generation", "apply catch-up leader rules"),
    ...names("control/retention", "apply slot-rules"),
    ...names("agent", "failover/follow failover/rejoin commands/node commands/remove server/slots"),
    ...names("agent/retention", "archive-keeper copy-validity local-slots retention slot-copier slot-recorder"),
  ],
  durability: [
    ...names("control/failover/durability", "rules mode set-change"),
    ...names("control/failover/sites", "sync-set"),
    ...names("control/consensus", "state"),
    ...names("control/server", "successors"),
    ...names("agent/server", "successors sync-standbys"),
  ],
  configuration: [...names("control/config", "revisions"), ...names("agent/config", "applier change")],
};

export const guardFiles: readonly string[] = Object.values(guards).flat();
