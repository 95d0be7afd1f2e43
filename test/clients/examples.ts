// Runs the drivers' examples in docs/setup/clients.md: as printed, or with their write in a loop.
import assert from "node:assert/strict";
import { type ChildProcessWithoutNullStreams, execFileSync, spawn } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { DriverName } from "../../src/cli/routing/uri-options.js";
import { collect } from "../support/commands.js";
import { javaCommand } from "./jdbc.js";

interface Language {
  readonly file: string;
  readonly command: () => readonly string[];
  /** Repeats `write`, and prints "ok" or "error" and the message for each attempt. `recover` precedes the attempt after an error. */
  readonly loop: (write: string, recover: string) => string;
}

const languages = {
  python: {
    file: "example.py",
    command: () => ["/usr/bin/python3", "-u"],
    loop: (write, recover) => `import time
failed = False
while True:
    try:
        if failed: ${recover || "pass"}
${indent(write, 8)}
        failed = False; print("ok")
    except Exception as error:
        failed = True; print("error", repr(error))
    time.sleep(0.2)`,
  },
  java: {
    file: "Example.java",
    command: javaCommand,
    loop: (write, recover) => `for (var failed = false; ; Thread.sleep(200)) {
      try { if (failed) { ${recover} } ${write} failed = false; System.out.println("ok"); }
      catch (java.sql.SQLException error) { failed = true; System.out.println("error " + error); }
    }`,
  },
  ruby: {
    file: "example.rb",
    command: () => ["/usr/bin/ruby"],
    loop: (write, recover) => `$stdout.sync = true
    failed = false
    loop do
      (${recover}) if failed
      ${write}
      failed = false; puts "ok"
    rescue => error
      failed = true; puts "error #{error.inspect}"
    ensure
      sleep 0.2
    end`,
  },
  js: {
    file: "example.mjs",
    command: () => [process.execPath],
    loop: (write) => `for (; ; await new Promise((resolve) => setTimeout(resolve, 200))) {
      try { ${write} console.log("ok"); } catch (error) { console.log("error " + error); }
    }`,
  },
  go: {
    file: "example.go",
    // Debian's libraries are in a GOPATH. "go run" would leave the program running when it is killed.
    command: () => [
      ...["env", "GO111MODULE=off", "GOPATH=/usr/share/gocode", `GOCACHE=${driversDirectory()}/go-build`],
      ...["sh", "-c", 'go build -o example "$0" && exec ./example'],
    ],
    loop: (write) => `for ; ; time.Sleep(200 * time.Millisecond) {
      ${write}
      if err == nil { os.Stdout.WriteString("ok\\n") } else { os.Stdout.WriteString("error " + err.Error() + "\\n") }
    }`,
  },
} satisfies Record<string, Language>;

/** A bare connection is opened again. Django and Rails make these calls after each request. The other drivers have a pool. */
const recoveries: Partial<Record<ExampleName, string>> = {
  libpq: 'db = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)',
  jdbc: "db = source.getConnection();",
  django: "django.db.close_old_connections()",
  rails: "ActiveRecord::Base.connection_pool.release_connection",
};

export interface Program {
  readonly language: keyof typeof languages;
  readonly code: string;
}

export interface Client {
  readonly uri: string;
  readonly password: string;
  /** The command that enters the network of the client's host. */
  readonly enter?: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
}

/** These take the URL of one proxy as it is, so `uri --driver` does not know them. */
export const goDrivers = ["lib/pq", "pgx"] as const;
export type ExampleName = DriverName | (typeof goDrivers)[number];

export function exampleOf(driver: ExampleName): Program {
  if (driver === "pgx") {
    const { code } = exampleOf("lib/pq");
    return { language: "go", code: code.replace("lib/pq", "jackc/pgx/v4/stdlib").replace('"postgres"', '"pgx"') };
  }
  const sections = readFileSync("docs/setup/clients.md", "utf8").split(/^#+ /m);
  const section = sections.find((text) => text.split("\n", 1)[0]?.split(" and ").includes(driver)) ?? "";
  const [, language = "", code = ""] = /^```(\w+)\n(.*?)^```/ms.exec(section) ?? [];
  assert(language in languages, `the clients page has no example for ${driver}`);
  return { language: language as Program["language"], code };
}

/** The example, changed to insert `page` until it is stopped. */
export function loopOf(driver: ExampleName, page: string): Program {
  const { language, code } = exampleOf(driver);
  // SQLAlchemy's write includes the line that begins its transaction.
  const write = /^( *)((?:with .*\n)?.*\bhome\b.*)/m;
  const repeat = (_: string, margin: string, statement: string) =>
    indent(languages[language].loop(statement.replace("home", page), recoveries[driver] ?? ""), margin.length);
  const loop = code.replace(write, repeat);
  return { language, code: language === "go" ? loop.replace('"os"', '"os"; "time"') : loop };
}

/** Version 3 has another parser, and selects a host differently. It takes the CA as the clients page says. */
export function withPostgresJs3(program: Program, client: Client): [Program, Client] {
  const [parameter = "", file = ""] = /&sslrootcert=([^&]*)/.exec(client.uri) ?? [];
  return [
    { ...program, code: program.code.replace('"postgres"', '"postgres-3"') },
    { ...client, uri: client.uri.replace(parameter, ""), env: { NODE_EXTRA_CA_CERTS: decodeURIComponent(file) } },
  ];
}

export function startProgram(
  { language, code }: Program,
  { uri, password, enter = [], env: more }: Client,
): ChildProcessWithoutNullStreams {
  const { file, command } = languages[language];
  const [program = "", ...args] = [...enter, ...command()];
  const directory = mkdtempSync(join(tmpdir(), "pgr-example-"));
  if (language === "js") symlinkSync(join(driversDirectory(), "node_modules"), join(directory, "node_modules"));
  const javaClass = `class Example { public static void main(String[] args) throws Exception {\n${code}} }`;
  writeFileSync(join(directory, file), language === "java" ? javaClass : code);
  const env = { PATH: process.env.PATH, LANG: "C.UTF-8", HOME: directory, DATABASE_URL: uri, PGPASSWORD: password };
  const child = spawn(program, [...args, file], { cwd: directory, env: { ...env, ...more } });
  return child.on("close", () => rmSync(directory, { recursive: true }));
}

/** Returns the program's output, and fails unless it succeeds. */
export async function runProgram(program: Program, client: Client): Promise<string> {
  const child = startProgram(program, client);
  // Some drivers retry a connection for ever.
  const timer = setTimeout(() => child.kill(), 120_000);
  const { code, out, err } = await collect(child).finally(() => clearTimeout(timer));
  assert.equal(code, 0, `${client.uri}\n${program.code}\n${err}`);
  return out;
}

function driversDirectory(): string {
  const directory = execFileSync("scripts/test-tools/drivers.sh", ["--where"], { encoding: "utf8" }).trim();
  assert(existsSync(directory), "the drivers are missing; run scripts/test-tools/drivers.sh");
  return directory;
}

function indent(text: string, width: number): string {
  return text.replace(/^/gm, " ".repeat(width));
}
