// Bundles a program that the tests start many times. Loading its modules one by one would take longer than most of its runs.
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";
import { template } from "./templates.js";

/** @returns the path of the bundle */
export async function bundled(program: URL): Promise<string> {
  const directory = await template(program.href, async (draft) => {
    await build({
      entryPoints: [fileURLToPath(program)],
      outfile: join(draft, "program.mjs"),
      bundle: true,
      platform: "node",
      format: "esm",
      external: ["pg-native"],
      // As in scripts/bundle/node.mjs.
      banner: { js: 'const require = (await import("node:module")).createRequire(import.meta.url);' },
    });
  });
  return join(directory, "program.mjs");
}
