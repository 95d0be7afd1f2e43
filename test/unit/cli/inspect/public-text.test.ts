import assert from "node:assert/strict";
import { test } from "node:test";
import { publicMappings, publicRules, publicSettings } from "../../../../src/cli/inspect/public-config.js";
import { publicLog, vocabularyOf } from "../../../../src/cli/inspect/public-log.js";
import { redact } from "../../../../src/cli/inspect/redact.js";

function assertRendered(render: (text: string) => string, lines: ReadonlyArray<readonly [string, string?]>): void {
  assert.deepEqual(
    render(lines.map(([line]) => line).join("\n")).split("\n"),
    lines.map(([line, shown = line]) => shown),
  );
}

test("a report keeps known settings, and no comment, command, unknown value or invalid line", () => {
  const known = ["work_mem", "archive_command", "primary_conninfo", "pg_replica.node_id"];
  assertRendered(
    (text) => publicSettings(text, (name) => known.includes(name)),
    [
      ["work_mem = '4MB' # hunter2", "work_mem = '4MB'"],
      ["pg_replica.node_id = 'a'"],
      ["include_dir 'conf.d'", "include_dir = 'conf.d'"],
      ["#archive_command = 'put hunter2'", ""],
      ["archive_command = put hunter2", "archive_command = [removed]"],
      ["archive_comand = 'put hunter2'", "archive_comand = [removed]"],
      ["pg_replica.pre_promot = 'hunter2'", "pg_replica.pre_promot = [removed]"],
      ["app.url = 'hunter2'", "app.url = [removed]"],
      ["app.limit = '5'"],
      ["hunter2 hunter2", "[removed]"],
      ["aHVudGVyMg==", "[removed]"],
      ["primary_conninfo = 'host=b options=hunter2'", "primary_conninfo = 'host=b options=[removed]'"],
      ["primary_conninfo = 'host=b password=hun ter2'", "primary_conninfo = [removed]"],
      ["# disabled by pg_replica: work_men = hunter2", "# disabled by pg_replica: work_men = [removed]"],
    ],
  );
});

test("a report keeps access rules up to their first option that may be secret", () => {
  assertRendered(publicRules, [
    ["hostssl all app 10.0.0.0/8 cert map=people"],
    ["local all all peer # hunter2", "local all all peer"],
    ['host all all all ldap ldapbindpaswd="hun ter2"', "host all all all ldap [removed]"],
    ["host all all all radius radiussecrets hunter2", "host all all all radius [removed]"],
    ["host all all all ldap ldapbindpasswd=\\", "host all all all ldap [removed]"],
    ["host hunter2", "[removed]"],
    ["hunter2", "[removed]"],
  ]);
  assert.equal(publicMappings("people a b # hunter2\npassword=hunter2"), "people a b \n[removed]");
});

test("a report's log keeps numbers and known words, and no statement, command or other word", () => {
  const vocabulary = vocabularyOf(["utc log statement redo starts at user select recovery_end_command exited"]);
  assertRendered(
    (text) => publicLog(redact(text, []), vocabulary),
    [
      ["2030-01-02 03:04:05.678 UTC [12] LOG:  redo starts at 0/3000F28"],
      ["user: backup:hunter2 select-user at!user", "user: [removed]:[removed] [removed] [removed]"],
      ['LOG:  recovery_end_command "select user": exited', "LOG:  recovery_end_command [removed]: exited"],
      ['SQL assignment "n := 1234"', "[removed] [removed] [removed]"],
      ["LOG:  statement: select 1234", "LOG:  statement: [removed]"],
    ],
  );
  assert.equal(publicLog("STATEMENT:  select\n\t1234\nLOG:  redo", vocabulary), "STATEMENT:  [removed]\nLOG:  redo");
});
