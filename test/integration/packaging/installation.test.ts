// Builds the .deb from the working tree, and runs it on three machines under systemd.
// @postgres installed
// @long
import { describe } from "node:test";
import { localPackage, localRelease as release, withLocalPackage } from "../../drills/packages/local-package.js";
import { testUnderSystemd } from "../../drills/packages/systemd-scenario.js";

describe("the Debian package under systemd", withLocalPackage, () => {
  if (release !== undefined) testUnderSystemd({ release, adopt: true, witness: false, build: localPackage });
});
