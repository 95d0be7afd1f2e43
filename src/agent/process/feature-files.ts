/** Stands in for a feature's import() in agent/agent.cjs; see scripts/bundle/agent.mjs. */
import { openSync, read, readSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { compileFunction } from "node:vm";

type Modules = Readonly<Record<string, unknown>>;

/**
 * The files stay open, so that the agent keeps those of its own release. Reading one neither blocks the agent nor needs
 * another file descriptor.
 * @param shared what the features import from the agent
 */
export function openFeatureFiles(
  directory: string,
  build: string,
  names: readonly string[],
  shared: () => object,
): (name: string, module: string) => Promise<unknown> {
  const files = new Map(names.map((name) => [name, openOfBuild(join(directory, name), build)]));
  const loaded: Record<string, Promise<Modules>> = {};

  async function load(name: string): Promise<Modules> {
    const buffer = Buffer.alloc(64 * 1024);
    let text = "";
    for (;;) {
      const { bytesRead } = await promisify(read)(files.get(name) ?? -1, buffer, 0, buffer.length, text.length);
      if (bytesRead === 0) break;
      text += buffer.toString("latin1", 0, bytesRead);
    }
    const [module, agent] = [{ exports: {} }, shared()];
    const run = compileFunction(text, ["module", "require"], { filename: join(directory, name) });
    run(module, (id: string) => (id === "agent" ? agent : require(id)));
    return module.exports;
  }

  return async (name, module) => {
    loaded[name] ??= load(name).catch((error: unknown) => {
      delete loaded[name];
      throw error;
    });
    return (await loaded[name])[module];
  };
}

function openOfBuild(path: string, build: string): number {
  const [fd, head] = [openSync(path, "r"), Buffer.alloc(128)];
  readSync(fd, head);
  if (!head.includes(build)) throw new Error(`file "${path}" is from another build; finish installing pg_replica`);
  return fd;
}
