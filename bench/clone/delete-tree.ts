/** Deletes the directory in its argument, and prints the peak memory of this process in kB. */
import { removeTree } from "../../src/storage/deletion.js";

await removeTree(process.argv[2] ?? "", "own");
console.log(process.resourceUsage().maxRSS);
