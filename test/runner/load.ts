// node load.js FILE runs a test file as node FILE does. The several hundred modules of an average test load in two thirds of the
// processor time if they are read synchronously, which only require() does.
import { createRequire } from "node:module";
import { resolve } from "node:path";
import { pathToFileURL } from "node:url";

const file = resolve(process.argv[2] ?? "");
process.argv.splice(1, 2, file);
try {
  createRequire(import.meta.url)(file);
} catch (error) {
  // Nothing has run yet if a module has a top-level await.
  if ((error as NodeJS.ErrnoException).code !== "ERR_REQUIRE_ASYNC_MODULE") throw error;
  await import(pathToFileURL(file).href);
}
