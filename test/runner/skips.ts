// The tests that CI may skip. Any other skipped test fails it.

interface AllowedSkip {
  readonly file: string;
  readonly test: string;
  readonly reason: string;
}

const sharedNode = "Some distributions build Node.js as a shared library, which cannot embed a program.";

const allowed: readonly AllowedSkip[] = [
  {
    file: "test/integration/packaging/standalone.test.ts",
    test: "install-standalone installs one program, and no script",
    reason: sharedNode,
  },
  {
    file: "test/integration/packaging/standalone.test.ts",
    test: "a cluster is created and fails over without Node.js",
    reason: sharedNode,
  },
];

interface Outcome {
  readonly file: string;
  readonly test: string;
  readonly status: "passed" | "failed" | "skipped";
}

/** A test that does not apply to one PostgreSQL version is not skipped if it ran on another. */
export function unexpectedSkips<T extends Outcome>(outcomes: readonly T[], list = allowed): T[] {
  const key = ({ file, test }: Pick<Outcome, "file" | "test">) => `${file}\n${test}`;
  const excused = new Set([...list, ...outcomes.filter(({ status }) => status !== "skipped")].map(key));
  return outcomes.filter((outcome) => outcome.status === "skipped" && !excused.has(key(outcome)));
}
