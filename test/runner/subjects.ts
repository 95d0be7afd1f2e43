// Which tests exercise each part of the product. Integration tests run the installed program, so their imports cannot tell.

/**
 * Every row whose pattern matches a changed path applies, so the specific rows come first. A row names files of
 * test/integration, or of test/unit/simulation, with the most telling first. The files of a whole folder get what remains of
 * the budget.
 */
export const subjects: ReadonlyArray<readonly [path: RegExp, tests: string]> = [
  [
    /containment|part-scope|optional-components|running-features|feature-(powers|entries)/,
    "simulation/containment failover/containment",
  ],

  // Failover
  [
    /\/(durability|quorum)\/|sync[-_](standbys|wait|list)|stranded/,
    "quorum/three-nodes quorum/five-nodes quorum/lost quorum/stranded quorum/applications postgres/sync-list extension/sync-wait sites/tags quorum",
  ],
  [/data-check|pages-ahead|lost-checkpoint/, "quorum/returning"],
  [/send_guard|wal_check|damaged-wal/, "failover/sent-wal quorum/damaged-wal interfaces/stalls"],
  [/switchover|\/drain/, "switchover/switchover switchover/abort clients/pooler restart/planned switchover"],
  [
    /wal-(handover|fetcher|sender)|handed-wal|last-commit|crash-wait/,
    "failover/crash failover/crash-limits postgres/handed-wal",
  ],
  [
    /rejoin|lineage|\/repair|diverged|reclone-guard|last-copy/,
    "failover/loss rejoin/give-up rejoin/diverged-wal rejoin/lost-wal archive/quick-promotions rejoin",
  ],
  [/\/lease|silence/, "failover/agent failover/partition failover/minority failover/stall"],
  [/\/sites\//, "sites/sites sites/tags"],
  [
    /\/standby-cluster\/|standby-leader|failover\/tracker|commands\/standby/,
    "sites/standby-cluster sites/standby-failover sites/standby-sources sites/plain-upstream setup/standby-cluster",
  ],
  [
    /^src\/(control|agent)\/(failover|durability)\//,
    "simulation/smoke failover/kill quorum/three-nodes simulation/scenarios failover/eligibility failover/loss quorum/five-nodes quorum/lost failover/crash failover/partition switchover/switchover quorum failover",
  ],

  // Consensus and membership
  [
    /\/(membership|commands\/(add|remove|join))|force-quorum/,
    "membership/grow-and-shrink membership/add-node membership/force-quorum membership/moved membership",
  ],
  [/^src\/(control\/(consensus|state|peers)|storage|transport)\//, "upgrade/from-0.10.0 upgrade/from-0.1.0"],
  [/^src\/transport\/|^src\/agent\/peers\//, "security/tls bad-input/identity failover/partition security"],
  [/^src\/storage\//, "bad-input/files restart/whole-cluster"],
  [
    /^src\/(raft|(control|agent)\/(consensus|state|peers))\//,
    "simulation/smoke simulation/scenarios failover/partition membership/grow-and-shrink restart/whole-cluster failover/minority membership",
  ],

  // The server
  [
    /restart|shutdown|\/updates|server-exit/,
    "restart/planned restart/accidents restart/whole-cluster simulation/rare-events restart",
  ],
  [/stall|\/health/, "failover/health failover/stall failover/sick-volumes interfaces/stalls"],
  [/volume/, "rejoin/volumes failover/sick-volumes"],
  [/archiv/, "archive/guard archive/inherited archive/shared prepare/archive archive"],
  [
    /\/retention\/|slot/,
    "slots/logical-slots slots/logical-failover slots/copies postgres/slots postgres/slot-access archive/inherited slots archive",
  ],
  [
    /^src\/(postgres\/(prepare|bootstrap|directory)|cli\/service)\/|supervise\.c/,
    "prepare/prepare prepare/cases prepare/accidents prepare/clone rejoin/votes rejoin/give-up prepare rejoin",
  ],
  [/^src\/control\/hba\/|auth-entries|cluster-config\/(rules|peer-clients)/, "postgres/hba clients/pooler-auth"],
  [
    /^src\/.*\/(cluster-)?config\/|^extension\/config\//,
    "config/cluster-config config/reload config/administration config/debian-layout postgres/config-repair extension/settings",
  ],
  [
    /^src\/postgres\/(access|replication|observe|client|local-server)|^extension\/(workers|libpq)/,
    "postgres/workers postgres/pledge postgres/promotion postgres/libpq failover/accidents postgres",
  ],
  [
    /^src\/postgres\/(wal|formats)\//,
    "postgres/wal-end postgres/handed-wal postgres/promotion prepare/prepare archive/quick-promotions archive/guard failover/crash",
  ],
  [/^src\/(agent|control|postgres)\/server\//, "failover/agent failover/health restart/planned postgres restart"],
  [
    /^extension\/fence\//,
    "extension/fence extension/fence-table extension/fence-stress extension/lapse extension/reads extension/stall extension/sessions clients/snapshots failover/agent",
  ],
  [/^extension\/pooled\//, "clients/pooled-sessions clients/examples clients/pooler"],
  [/^extension\//, "extension/supervisor extension/start extension/versions extension postgres"],

  // Features
  [
    /^src\/features\/backups\//,
    "backups/managed backups/repository backups/recovery backups/restore backups/rebuild backups/distant backups",
  ],
  [
    /^src\/features\/restore\/|\/generation\//,
    "backups/restore backups/recovery backups/overwrite backups/power simulation/generations",
  ],
  [
    /^src\/features\/upgrade\/|\/generation\//,
    "upgrade/major upgrade/mechanics upgrade/tablespaces upgrade/with-backups",
  ],
  [/^(src\/features|extension)\/compare\//, "interfaces/compare manual/repairs"],
  [
    /^src\/features\/proxy\/|^src\/cli\/routing\/|^packaging\/haproxy\//,
    "clients/pooler clients/proxies clients/routing clients/pooler-auth clients/proxy-sessions clients/proxy-outages clients",
  ],
  [
    /^src\/features\/rotation\/|\/provisioning|credentials|secret/,
    "setup/rotation setup/secure setup/setup security/tls security/revocation simulation/rotation security",
  ],
  [/\/(operations|steps|tasks)\//, "restart/planned simulation/operations"],

  // Interfaces and installation
  [/^src\/page\/|^src\/http\/page/, "interfaces/page"],
  [/address-watch|host-addresses|\/vip$/, "clients/virtual-ip"],
  [/^src\/http\//, "interfaces/surfaces clients/patroni-tools clients/routing security/tls"],
  [
    /^src\/(cli\/inspect|control\/(diagnosis|view)|postgres\/checks)\/|readiness/,
    "interfaces/doctor interfaces/surfaces chaos/doctor security/planted-secrets manual/procedures",
  ],
  [/^src\/cli\/(patroni\/|setup\/patroni)/, "setup/from-patroni manual/patroni-migration"],
  [/^src\/cli\/demo\//, "interfaces/demo"],
  [/^src\/cli\/leave\//, "setup/leave"],
  [/^src\/cli\/(setup|copy)\//, "setup/setup manual/tutorial manual/procedures setup packaging/installation"],
  [
    /^src\/cli\/node\/|^src\/agent\/adapters\//,
    "bad-input/options bad-input/files membership/adopt setup/setup bad-input",
  ],
  [
    /^src\/(cli\/manage|agent\/(commands|requests|api))\//,
    "interfaces/surfaces switchover/switchover restart/planned manual/procedures",
  ],
  [/^src\/cli\/container\/|^packaging\/(container|helm)\//, "packaging/packages packaging/image"],
  [/^packaging\/move-functions\.sh$/, "manual/hosted packaging/packages"],
  [
    /^packaging\/(?!container|helm)|^src\/cli\/(install\/|launcher)|^scripts\//,
    "packaging/packages packaging/prerequisites packaging/standalone packaging/installation",
  ],

  // Whatever else the simulator runs
  [/^src\/(agent|control|raft)\//, "simulation/smoke simulation/scenarios"],
];
