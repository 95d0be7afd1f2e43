// Loads the modules of a release from Git history, and finds their declarations by name, because files have moved between releases.
import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { build } from "esbuild";
import * as v from "valibot";

/** Lets the generator reach what a module does not export, and replace what would need a server. */
const accessors = `
export const readBinding = (__name) => eval(__name);
export const writeBinding = (__name, __value) => eval(__name + " = __value");`;

export class OldRelease {
  #sources = new Map();

  /** @param root is put before the release's fixed paths, such as /etc/pg_replica */
  static async load(commit, directory, root) {
    const archive = execFileSync("git", ["archive", commit, "src", "package.json"], { maxBuffer: 1 << 28 });
    execFileSync("tar", ["-x", "-C", directory], { input: archive });
    symlinkSync(resolve("node_modules"), join(directory, "node_modules"));
    const release = new OldRelease();
    release.directory = directory;
    release.version = JSON.parse(readFileSync(join(directory, "package.json"), "utf8")).version;
    const names = readdirSync(join(directory, "src"), { recursive: true }).filter((name) => name.endsWith(".ts"));
    for (const name of names) {
      const text = readFileSync(join(directory, "src", name), "utf8");
      release.#sources.set(name, text);
      const moved = text.replace(/= "(\/(etc|var\/lib)\/pg_replica)";/g, `= "${root}$1";`);
      writeFileSync(join(directory, "src", name), moved + accessors);
    }
    const entryPoints = names.map((name) => join(directory, "src", name));
    await build({ entryPoints, outdir: join(directory, "js"), logLevel: "error" });
    await (await release.find("joinFeatures"))?.();
    return release;
  }

  isAtLeast(version) {
    return this.version.localeCompare(version, "en", { numeric: true }) >= 0;
  }

  /**
   * Returns a top-level declaration, or undefined if the release has none.
   * @param query a name, or "name@part of the path" if several files declare it
   */
  async find(query) {
    const { name, module } = await this.#locate(query);
    return module?.readBinding(name);
  }

  /** Returns the first of these declarations that the release has. */
  async get(...queries) {
    for (const query of queries) {
      const found = await this.find(query);
      if (found !== undefined) return found;
    }
    throw new Error(`release ${this.version} does not declare ${queries.join(" or ")}`);
  }

  async call(query, ...args) {
    return (await this.get(query))(...args);
  }

  /** Replaces a function for all its callers. Does nothing if the release has none. */
  async replace(query, replacement) {
    const { name, module } = await this.#locate(query);
    module?.writeBinding(name, replacement);
  }

  /** Reduces a value to the fields of the release's own schema. */
  async fit(queries, value) {
    return v.parse(await this.get(...[queries].flat()), value);
  }

  async #locate(query) {
    const [name, part = ""] = query.split("@");
    const declaration = new RegExp(`^(export )?(async )?(function|const|class) ${name}\\b`, "m");
    const files = [...this.#sources].filter(([file, text]) => file.includes(part) && declaration.test(text));
    if (files.length > 1) throw new Error(`${query} is in ${files.map(([file]) => file).join(" and ")}`);
    const file = files[0]?.[0].replace(/\.ts$/, ".js");
    return { name, module: file && (await import(join(this.directory, "js", file))) };
  }
}
