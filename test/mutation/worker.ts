// A process that runs single tests on request, with or without a mutant.
import { registerHooks } from "node:module";
import { type CollectedTest, cleanUp, collect } from "./collector.js";
import { load, resolve } from "./hooks.js";
import { builtUrl } from "./mutants.js";
import { activate, reached } from "./probes.js";

export type Request =
  | { readonly kind: "list"; readonly file: string }
  | {
      readonly kind: "run";
      readonly file: string;
      readonly index: number;
      readonly mutant: number;
      readonly limitMs: number;
    };

export interface Run {
  readonly error: string | null;
  readonly ms: number;
  /** The mutants that the test would notice, if it ran without one. */
  readonly reached: readonly number[];
}

const files = new Map<string, CollectedTest[]>();

async function answer(request: Request): Promise<readonly string[] | Run> {
  const tests = files.get(request.file) ?? (await collect(builtUrl(request.file)));
  files.set(request.file, tests);
  if (request.kind === "list") return tests.map(({ name }) => name);
  const { index, mutant, limitMs } = request;
  const startedMs = Date.now();
  reached.fill(0);
  activate(mutant, limitMs);
  const error = await (tests[index] as CollectedTest).run(limitMs).then(() => null, String);
  activate(-1);
  const ids: number[] = [];
  if (mutant < 0) for (let id = reached.indexOf(1); id >= 0; id = reached.indexOf(1, id + 1)) ids.push(id);
  return { error, ms: Date.now() - startedMs, reached: ids };
}

registerHooks({ load, resolve });
// A failed test can leave work behind. Its errors must not count against the next mutant.
process.on("uncaughtException", () => {});
process.on("unhandledRejection", () => {});
process.on("message", (request: Request) =>
  answer(request).then(
    (reply) => process.send?.(reply),
    (error) => {
      console.error(error);
      process.exit(1);
    },
  ),
);
process.on("disconnect", () => cleanUp().finally(() => process.exit()));
