// Module hooks of a worker. They instrument the guards, and replace node:test with the collector.
import type { LoadHookSync, ResolveHookSync } from "node:module";
import { instrument } from "./instrument.js";
import { builtUrl } from "./mutants.js";
import { guardFiles } from "./scope.js";

const collector = new URL("./collector.js", import.meta.url).href;
const probes = new URL("./probes.js", import.meta.url).href;
const guardUrls = guardFiles.map((file) => builtUrl(file).href);

export const resolve: ResolveHookSync = (specifier, context, next) =>
  next(specifier === "node:test" && context.parentURL !== collector ? collector : specifier, context);

export const load: LoadHookSync = (url, context, next) => {
  const loaded = next(url, context);
  const index = guardUrls.indexOf(url);
  if (index < 0) return loaded;
  const { code } = instrument(String(loaded.source), "$probe");
  return { ...loaded, source: `import { probeFor } from "${probes}"; const $probe = probeFor(${index}); ${code}` };
};
