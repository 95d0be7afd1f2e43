import assert from "node:assert/strict";
import { it } from "node:test";
import { Random } from "../../../simulation/engine/random.js";
import { readOptions } from "../../../simulation/fuzz/options.js";
import type { FuzzOutcome } from "../../../simulation/fuzz/outcome.js";
import { surfaceNames, surfaces } from "../../../simulation/fuzz/surfaces.js";

const seed = 20;
const inputs = 3000;
/** What has to come of some inputs: a surface whose inputs are all refused at the door is not tested. */
const expected: Readonly<Record<keyof typeof surfaces, readonly FuzzOutcome[]>> = {
  frames: ["refused", "prefix", "whole"],
  handshake: ["refused", "prefix", "forged"],
  messages: ["refused", "whole", "forged"],
  connections: ["refused", "prefix", "whole"],
  http: ["refused", "prefix", "whole"],
  socket: ["refused", "forged"],
  files: ["refused", "prefix", "whole", "forged"],
};

for (const surface of surfaceNames) {
  it(`${surface}: damage is refused cleanly, or what is left is right (a longer run: npm run fuzz)`, async () => {
    const counts = new Map<FuzzOutcome, number>();
    for (let number = 1; number <= inputs; number++) {
      try {
        const outcome = await surfaces[surface].run(new Random(seed, number));
        counts.set(outcome, (counts.get(outcome) ?? 0) + 1);
      } catch (error) {
        throw new Error(`npm run fuzz -- --seed ${seed} --surfaces ${surface} --first ${number} --inputs 1`, {
          cause: error,
        });
      }
    }
    for (const outcome of expected[surface]) assert.ok((counts.get(outcome) ?? 0) > 10, outcome);
  });
}

it("an option that is not known, or a value that does not fit, is named", () => {
  assert.throws(() => readOptions(["--minuts", "3"]), /--minuts/);
  assert.throws(() => readOptions(["--surfaces", "http,ftp"]), /--surfaces knows frames, .*not "ftp"/);
  assert.throws(() => readOptions(["--inputs", "1e6"]), /--inputs takes a whole number/);
  assert.equal(readOptions(["--help"]), null);
});
