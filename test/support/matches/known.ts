// Every name and message of another program that pg_replica matches. test/unit/postgres/matches.test.ts keeps these lists
// complete, and test/integration/upgrade/matches.test.ts looks for PostgreSQL's in each of its versions.

export interface Known {
  /** As in our source, or for a regular expression, one of its literal parts. */
  readonly text: string;
  /** What the program has instead, such as a format string, or the name that `text` is a prefix of. */
  readonly as?: string;
  /** The versions of PostgreSQL that have it. The product must cope with its absence from the others. */
  readonly since?: number;
  readonly until?: number;
}

function list(...entries: ReadonlyArray<string | Known>): readonly Known[] {
  return entries.map((entry) => (typeof entry === "string" ? { text: entry } : entry));
}

export const waitEvents = list(
  { text: "BufferCleanup", since: 19 },
  { text: "BufferPin", until: 18 },
  "CheckpointDone",
  "CheckpointStart",
  // PostgreSQL 17 changed the case of this name, so the query ignores case.
  { text: "LibPQWalReceiverConnect", until: 16 },
  { text: "LibPQWalReceiverConnect", as: "LibpqwalreceiverConnect", since: 17 },
  "Promote",
  { text: "Recovery", as: "RecoveryWalStream" },
  "RecoveryApplyDelay",
  { text: "RecoveryConflict", as: "RecoveryConflictSnapshot" },
  { text: "RecoveryConflict", as: "RecoveryConflictTablespace" },
  "RecoveryRetrieveRetryInterval",
  "RecoveryWalStream",
  { text: "RestoreCommand", since: 15 },
  "SyncRep",
  { text: "WALSync", until: 16 },
  { text: "WalSync", since: 17 },
  "WALWrite",
);

export const waitEventTypes = list("IO", "Lock");

export const backendTypes = list(
  { text: "archiver", since: 14 },
  "checkpointer",
  "client backend",
  "startup",
  "walreceiver",
);

/** Our own words that stand on the same line as a wait event or a backend type, or happen to be spelled like one. */
export const ownNames = [
  "ControlFile",
  "PgReplicaLease",
  "awaitsStorage",
  "isRunning",
  "running",
  "stopped",
  "streaming",
];

const libpq = list(
  { text: "connection to server", as: "connection to server on socket", since: 14 },
  "could not receive",
  "could not send",
  "could not translate host name",
  "fe_sendauth: no password supplied",
  "Is the server running",
  "server closed the connection",
  "server does not support SSL",
  "SSL SYSCALL error",
  "timeout expired",
);

/** By program or library. A process title is a message of `postgres`. */
export const messages: Readonly<Record<string, readonly Known[]>> = {
  postgres: list(
    // Configuration
    { text: '" in file "', as: 'unrecognized configuration parameter "%s" in file "%s" line %' },
    { text: 'in file "', as: 'in file "%s" line %' },
    "cannot be",
    { text: "changed to", as: 'parameter "%s" changed to "%s"' },
    { text: 'could not access file "', as: 'could not access file "%s": %m' },
    { text: 'could not access file "pg_replica"', as: 'could not access file "%s": %m' },
    "could not access the server configuration file",
    "could not open configuration directory",
    "could not open configuration file",
    { text: 'could not open directory "', as: 'could not open directory "%s"\0' },
    { text: 'could not open file "', as: 'could not open file "%s"\0' },
    { text: 'could not stat file "', as: 'could not stat file "%s"\0' },
    { text: 'invalid configuration parameter name "', since: 14 },
    { text: "nesting depth exceeded", as: "nesting depth exceeded\0" },
    { text: "outside the", as: "is outside the valid range for parameter" },
    { text: 'parameter "%s" changed to "%s"', as: 'parameter "%s" changed to "%s"\0' },
    { text: "syntax error", as: "syntax error\0" },
    { text: 'syntax error in file "', as: 'syntax error in file "%s" line %' },
    "unrecognized configuration parameter",
    'unrecognized configuration parameter "',
    // Start and recovery
    { text: '" does not exist', as: 'database "%s" does not exist' },
    "being used by",
    "cannot connect to invalid database",
    "could not",
    "could not connect",
    "could not find redo location",
    "could not locate required checkpoint record",
    "database system is ready to accept connections",
    "database system shutdown was",
    "database system was",
    { text: "invalid magic number 0000", as: "invalid magic number %04X " },
    "last completed transaction was at log time",
    "lock file",
    { text: "not registered", as: "resource manager with ID %d not registered", since: 15 },
    "recovery ended before configured recovery target",
    "redo done at",
    { text: "resource manager with ID", since: 15 },
    "still in use",
    { text: "unexpected pageaddr", as: "unexpected pageaddr %" },
    { text: "waiting for WAL to become available", since: 15 },
    "WAL ends before consistent recovery point",
    "WAL ends before end of online backup",
    "WAL redo",
    // The rest of the log
    "could not connect to the primary server",
    "process was running:",
    { text: "SQL assignment", since: 14 },
    { text: "SQL expression", since: 14 },
    "SQL statement",
    "The failed archive command was:",
    // The name of a memory context
    { text: "unnamed prepared statement", as: "unnamed prepared statement\0" },
    // Files
    { text: "BACKUP FROM: standby", as: "BACKUP FROM: %s" },
    "no recovery target specified",
    "START WAL LOCATION:",
    // Process titles
    { text: "failed on", as: "failed on %s" },
    { text: "io worker", since: 18 },
    { text: "last was", as: "last was %s" },
    { text: "postgres: archiver", as: "archiver\0" },
    { text: "postgres: logger", as: "logger\0", until: 18 },
    { text: "postgres: syslogger", as: "syslogger\0", since: 19 },
    { text: "postgres: startup", as: "startup\0" },
    { text: "stats collector", until: 14 },
    { text: "START TRANSACTION", as: "START TRANSACTION\0" },
    { text: "TRANSACTION SNAPSHOT", as: "TRANSACTION SNAPSHOT\0" },
  ),
  "libpq.so.5": libpq,
  initdb: list("fixing permissions"),
  pg_basebackup: list("checksum error occurred"),
  pg_controldata: list("wal_level setting:"),
  pg_restore: list("Command was:"),
  pg_rewind: list(
    "need to copy",
    "no rewind required",
    "out of memory",
    { text: "pg_rewind: error:", as: "error: \0" },
    { text: "pg_rewind: fatal:", as: "fatal: \0", until: 14 },
    { text: "unexpected state", since: 14 },
    "WITH RECURSIVE files (",
  ),
  pg_upgrade: list("Consult the last", "the probable cause"),
  pg_waldump: list(
    "could not find a valid record",
    { text: "desc: CLEAN remxid", as: "remxid %u", until: 13 },
    { text: "desc: COMMIT", as: "COMMIT\0" },
    { text: 'desc: MESSAGE transactional, prefix "pg_replica.', as: '%s, prefix "%s"', since: 14 },
    { text: "desc: NOOP", as: "NOOP\0" },
    { text: "desc: PRUNE", as: "PRUNE", since: 14 },
    { text: "INPLACE off", as: "INPLACE\0" },
    { text: "INPLACE off:", as: "off: %u", since: 16 },
  ),
};

/** PostgreSQL's texts that the search of our source overlooks, because they are single words or are kept in a constant. */
export const unscannedMessages: typeof messages = {
  postgres: list(
    // The routines in a verbose error of a login
    "ClientAuthentication",
    "InitializeSessionUserId",
    { text: "archiving", as: "archiving %s" },
    { text: "performing", as: "performing %s", since: 14 },
    { text: "requires a", as: "requires a Boolean value" },
    { text: "skipping", as: "skipping missing configuration file" },
    { text: "RECOVERY(XLOG", as: "RECOVERYXLOG" },
    { text: "HISTORY)", as: "RECOVERYHISTORY" },
  ),
  pg_upgrade: list("Failure, exiting"),
  pg_waldump: list(
    { text: "blkref #0: rel", as: "blkref #%" },
    { text: "isCatalogRel: T", as: "isCatalogRel: %c", since: 17 },
  ),
};

/** Texts that do not change with the version of PostgreSQL, by their source. */
export const otherMessages: Readonly<Record<string, readonly string[]>> = {
  "no program, but a pattern's combination of alternatives": [
    'could not stat directory "',
    "desc: CLEAN latestRemovedXid",
    "desc: CLEAN latestRemovedXid:",
    "desc: CLEAN remxid:",
    "desc: CLEAN snapshotConflictHorizon",
    "desc: CLEAN snapshotConflictHorizon:",
  ],
  pg_replica: [
    '" was canceled',
    "# The rules have not arrived",
    "# Written by pg_replica for pg_lsclusters",
    "CN=pg_replica CA",
    "commits that the upstream made after",
    "drain timed out",
    "has served",
    "exited with status 124",
    "exited with status 126",
    "exited with status 127",
    "exited with status 255",
    "invariant leases-never-overlap",
    "its WAL past",
    "on node",
    "pg_replica log relay",
    "quorum ANY",
    "rebuilt from",
    "rewound from",
    "shut down",
    'The restart of node "',
    "The switchover was canceled by an operator.",
    "to accept writes",
    "to lower",
    "waiting for",
    "without progress",
  ],
  "Linux, the C library, and an operator's commands": [
    "/32 host LOCAL",
    "access denied",
    "Cannot set LC_ALL",
    "connection refused",
    "connection reset",
    "could not resolve",
    "input/output error",
    "no route to host",
    "No space left",
    "no space left",
    "permission denied",
    "quota exceeded",
    "stale file handle",
    "timed out",
  ],
  OpenSSL: [
    "-----BEGIN CERTIFICATE",
    "-----BEGIN CERTIFICATE-----",
    "-----END CERTIFICATE-----",
    "Check that",
    "depth lookup:",
    "PRIVATE KEY-----",
    "Signature ok",
    "unknown ca",
    "Using configuration",
  ],
  pgBackRest: [
    "cannot be resumed",
    "cipher header invalid",
    "configuration file contains",
    "CryptoError: cipher header",
    "CryptoError: unable to flush",
    "enabling delta checksum",
    "exclude special file",
    "failed with 40",
    "known hosts failure",
    "public key authentication failed",
    "unable to load info file",
    "unable to verify certificate",
    "valid base64",
  ],
  "HAProxy and PgBouncer": ["# old workers", "Can't find backend", "not paused", "server login has been failing"],
  "npm packages": [
    "Query read timeout",
    "but got",
    "error: too many arguments",
    "too many arguments",
    "unknown command '",
    "unknown option '--leader",
    "unknown option '--master",
    "unknown option '--primary",
  ],
};
