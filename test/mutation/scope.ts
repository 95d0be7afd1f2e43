// The files whose conditions guard a promotion, a restart, a deletion or a commit's durability.

const names = (folder: string, list: string) => list.split(" ").map((name) => `src/${folder}/${name}.ts`);

export const guards: Readonly<Record<string, readonly string[]>> = {
  promotion: [
    ...names("control", "ahead crash-wait election failover handover heard lease positions sufficiency tenure-end"),
    ...names("control", "configuration force-quorum maintenance schedule sites/preference surrendered-vote"),
    ...names("agent/failover", "exit-notice exit-proof last-commit leader-loop lease node-record pledge promote"),
    ...names("agent/failover", "reconciler server-exit"),
    ...names("agent", "commands/preflight commands/primary-health commands/switchover membership/split-brain"),
  ],
  "standby cluster": [
    ...names("control/standby", "apply history leader origin upstream verdict"),
    ...names("agent/standby", "commands compare plan tracker"),
  ],
  restart: [
    ...names("control", "health replacement restart-conditions restart-permit restart-turn route shutdown-watch"),
    ...names("agent/server", "health restart-in-place restart-schedule shutdown"),
    ...names("agent", "commands/restart failover/switchover api/poolers"),
  ],
  deletion: [
    ...names("control", "clone-source follow lineage retention/apply retention/slot-rules"),
    ...names("agent", "failover/follow failover/rejoin commands/node commands/remove server/slots"),
    ...names("agent/retention", "archive-keeper copy-validity local-slots retention slot-copier slot-recorder"),
  ],
  durability: [
    ...names("control", "durability durability-mode set-change sites/sync-set state successors"),
    ...names("agent/server", "successors sync-standbys"),
  ],
  configuration: [...names("control/cluster-config", "revisions"), ...names("agent/config", "applier change")],
};

export const guardFiles: readonly string[] = Object.values(guards).flat();
