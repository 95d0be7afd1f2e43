// Bundles the agent without the running code of the features, which gets a file for each feature.
// Such a file takes what it needs of the agent's modules from the agent, so that their state and classes exist once.
import { join, relative } from "node:path";
import { transform } from "esbuild";
import { agentEntry, bundle, file } from "./node.mjs";

const pathOf = ({ resolveDir, path }) => relative(file("."), join(resolveDir, path)).replace(/\.js$/, ".ts");
const featureOf = (path) => /^src\/features\/(\w+)\//.exec(path)?.[1];

/** Replaces the target of each import() in a feature with a request to `loadPart`, and records it in `parts`. */
const deferParts = (parts) => ({
  name: "parts of features",
  setup: ({ onResolve }) =>
    onResolve({ filter: /^\./ }, (request) => {
      if (request.kind !== "dynamic-import" || !featureOf(pathOf(request))) return undefined;
      parts.add(pathOf(request));
      return { path: `part:${pathOf(request)}`, external: true };
    }),
});

/** Bundles the modules in `paths`, and adds what they import from the agent to `shared`. */
async function bundleFeature(paths, resident, shared) {
  const contents = paths.map((path) => `export * as "${path}" from "./${path}";`).join("");
  const useResident = {
    name: "modules of the agent",
    setup: ({ onResolve }) =>
      onResolve({ filter: /^\./ }, (request) =>
        pathOf(request) in resident ? { path: `./${pathOf(request)}`, external: true, sideEffects: false } : undefined,
      ),
  };
  const input = { entryPoints: [], stdin: { contents, resolveDir: file(".") } };
  const { text, metafile } = await bundle(
    "",
    {},
    { ...input, format: "esm", lineLimit: 0, external: ["pg"], plugins: [useResident] },
  );
  const linked = text
    .replace(/import (\w+) from"pg"/g, 'import{default as $1}from"pg"')
    .replace(/import\{([^}]*)\}from"(pg|\.\/src\/[^"]+)"/g, (_, list, path) => {
      for (const item of list.split(",")) shared.add(`${path} ${item.split(" ")[0]}`);
      return `import{${list.replace(/([\w$]+)(?: as ([\w$]+))?/g, (_, name, local = name) => `"${path} ${name}" as ${local}`)}}from"agent"`;
    });
  const other = /(?:from|import|require\()"(pg|\.\/[^"]+)"/.exec(linked);
  if (other !== null) throw new Error(`a feature must import the agent's modules statically and by name: ${other[0]}`);
  return {
    text: await minify(linked, { format: "cjs", banner: '"use strict";', minify: false, minifyWhitespace: true }),
    metafile,
  };
}

/** V8 keeps the source in memory. The agent's top-level functions, classes and public methods keep their names for stack traces. */
const minify = async (text, options) =>
  (await transform(text, { minify: true, lineLimit: 160, target: "node20", ...options })).code;

/** Returns the text and the inputs of each file, by its name. The caller replaces PG_REPLICA_BUILD. */
export async function bundleAgent() {
  const parts = new Set();
  const shared = new Set();
  const plugins = [deferParts(parts)];
  const resident = (await bundle(agentEntry, {}, { plugins })).metafile.inputs;
  const paths = [...parts].sort();
  const files = {};
  for (const feature of new Set(paths.map(featureOf))) {
    const own = paths.filter((path) => featureOf(path) === feature);
    files[`${feature}.cjs`] = await bundleFeature(own, resident, shared);
  }
  const keys = [...shared].sort();
  const contents = `
    ${keys.map((key, index) => `import { ${key.split(" ")[1]} as s${index} } from "${key.split(" ")[0]}";`).join("")}
    import { openFeatureFiles } from "./src/agent/process/feature-files.ts";
    import { main } from "./${agentEntry}";
    const shared = () => ({ ${keys.map((key, index) => `"${key}": s${index}`)} });
    main((directory) => { globalThis.loadPart = openFeatureFiles(directory, PG_REPLICA_BUILD, ${JSON.stringify(Object.keys(files))}, shared); });`;
  const input = { entryPoints: [], stdin: { contents, resolveDir: file(".") } };
  const { text, metafile } = await bundle(agentEntry, {}, { ...input, plugins, supported: {}, lineLimit: 0 });
  const linked = text.replace(/import\("part:([^"]+)"\)/g, (_, path) => `loadPart("${featureOf(path)}.cjs","${path}")`);
  return { "agent.cjs": { text: await minify(`"use strict";${linked}`), metafile }, ...files };
}
