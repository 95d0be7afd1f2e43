import assert from "node:assert/strict";
import { test } from "node:test";
import { passwordsOf, redact, removed, secretsNamedIn } from "../../../../src/cli/inspect/redact.js";

const texts = [
  "primary_conninfo = 'host=b user=u password=hunter2 port=5432'",
  "primary_conninfo = 'host=b password=''hunter2'' port=5432'",
  "primary_conninfo = 'host=b password=''hun ter2'' port=5432'",
  'connection failed: host=b password="hunter2"',
  "host=b sslpassword = hunter2",
  "psql postgresql://app:hunter2@10.0.0.1,10.0.0.2/db?target_session_attrs=read-write",
  "https://token:hunter2@10.0.0.1:8008/switchover",
  "LOG:  statement: ALTER ROLE app PASSWORD 'hunter2'",
  "LOG:  statement: CREATE USER app WITH ENCRYPTED PASSWORD E'hun\\'ter2' LOGIN",
  "postgresql://b/db?user=app&password=hunter2&sslmode=require",
  "Authorization: Bearer hunter2",
  "curl -H 'Authorization: Basic aHVudGVyMg=='",
  "with Bearer hunter2hunter2",
  "host all all 0.0.0.0/0 ldap ldapserver=l ldapbindpasswd=hunter2",
  "ssl_passphrase_command = 'echo hunter2'",
  "-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----",
  "archive_command = 'AWS_SECRET_ACCESS_KEY=hunter2 wal-g wal-push %p'",
  "archive_command = 'AWS_ACCESS_KEY_ID=hunter2 AWS_SESSION_TOKEN=hunter2 aws s3 cp %p s3://wal/%f'",
  "archive_command = 'PGPASSWORD=hunter2 x --repo-cipher-pass=hunter2 %p'",
  "archive_command = 'pgbackrest --repo1-cipher-pass hunter2 archive-push %p'",
  "archive_command = 'PGPASSWORD=''hun ter2'' x %p'",
  `archive_command = 'PGPASSWORD="hun ter2" x %p'`,
  `LOG:  parameter "archive_command" changed to "PGPASSWORD=hunter2 x %p"`,
  '"archive_command": "PGPASSWORD=\\"hun ter2\\" x %p"',
  "DETAIL:  The failed archive command was: RESTIC_PASSWORD=hunter2 restic backup pg_wal/0000000100000000",
  "WALG_LIBSODIUM_KEY=hunter2 AZURE_STORAGE_KEY=hunter2 AZURE_STORAGE_SAS_TOKEN='?sv=hunter2&sig=ter2'",
  'export GOOGLE_APPLICATION_CREDENTIALS_JSON=\'{"private": "hunter2"}\'',
  "MYSQL_PWD=hunter2 BORG_PASSPHRASE=hunter2 x --api-key hunter2 --client-secret='hunter2' --auth-token \"hun ter2\"",
  "PGPASSWORD=x,hunter2;hunter2 y",
  "PGPASSWORD=hun\\ ter2 y",
  "LOG:  a line that was cut off: PGPASSWORD='hun ter2",
  "curl -H 'X-Vault-Token: hunter2' -T %p https://wal/%f",
  "ALTER ROLE app PASSWORD 'SCRAM-SHA-256$4096:hunter2$aHVudGVyMg==:hunter2='",
];

test("text that looks like a secret is removed even if its value is unknown", () => {
  for (const text of texts) {
    const clean = redact(text, []);
    assert(clean.includes(removed), clean);
    assert.doesNotMatch(clean, /hunter2|hun ter2|ter2|aHVudGVyMg/, clean);
  }
});

test("text that is not secret is kept", () => {
  for (const text of [
    "pg_replica.secret_file = '/etc/pg_replica/cluster'",
    "host=b port=5432 user=postgres passfile=/etc/pg_replica/passfile",
    "password_encryption = 'scram-sha-256'",
    "host all all samenet scram-sha-256",
    "switchover from a to b started at 2026-01-01T00:00:00Z",
    "postgresql://10.0.0.1:5432,10.0.0.2:5432/postgres?target_session_attrs=read-write",
    "http://10.0.0.1:8008/patroni",
    "pg_replica.failover_priority = 100",
    "pg_replica.http_token_file = '/etc/pg_replica/token'",
    "ssl_key_file = 'server.key'",
    'parameter "ssl_passphrase_command" changed\nparameter "work_mem" changed',
    "archive_command = 'pgbackrest --stanza=main --repo1-cipher-type=aes-256-cbc archive-push %p'",
    "slot_name = 'pg_replica_key_7' restart_lsn = 0/3000148",
    "primary_slot_name = 'pg_replica_b_2_16'",
    "tcp_keepalives_idle = 60",
    "wal_keep_size = '1GB'",
    "DETAIL:  Key (id)=(5) already exists.",
    '"token": "2.16"',
    "pg_basebackup --no-password -X stream",
    "pg_basebackup --no-password primary",
  ]) {
    assert.equal(redact(text, []), text);
  }
});

test("known values are removed everywhere, longest first, except for very short ones", () => {
  assert.equal(redact("x abcd abcdef y ab", ["abcd", "abcdef", "ab"]), `x ${removed} ${removed} y ab`);
});

test("the files of secrets that a configuration names are found", () => {
  const files: Record<string, string> = {
    "/s": "cluster-secret\nthe-next-one\n",
    t: "http-token\n",
    "/k": "-----BEGIN KEY-----\nline-one\nline-two\n-----END KEY-----\n",
    "/p": "*:*:*:postgres:pass\\:word\n# comment\nh:1:d:u:other\n",
  };
  const text = [
    "pg_replica.secret_file = '/s'",
    "  pg_replica.http_token_file = 't'",
    "pg_replica.tls_key_file '/k'",
    "pg_replica.advertise_dsn = 'host=a passfile=/p'",
    "primary_conninfo = 'host=b password=direct'",
    "archive_command = 'PGPASSWORD=exported x'",
  ].join("\n");
  const found = secretsNamedIn([text], (path) => files[path] ?? "");
  for (const secret of [
    "cluster-secret",
    "the-next-one",
    "http-token",
    "line-one",
    "line-two",
    "pass:word",
    "other",
    "direct",
    "exported",
  ]) {
    assert(found.includes(secret), `${secret} in ${found.join()}`);
  }
});

test("a password file's fields may hold escaped colons", () => {
  assert.deepEqual(passwordsOf("h\\:x:5432:*:u:pw\n"), ["pw", "pw"]);
  assert.deepEqual(passwordsOf("# *:*:*:u:pw\nbroken\n"), []);
});
