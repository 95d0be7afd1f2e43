// Builds the .deb packages from the working tree, and runs them on three nodes and an application's host under systemd.
// @postgres installed
// @long
import { describe } from "node:test";
import {
  localPackage,
  localProxyPackage,
  localRelease as release,
  withLocalPackage,
} from "../../drills/packages/local-package.js";
import { testUnderSystemd } from "../../drills/packages/systemd-scenario.js";

describe("the Debian package under systemd", withLocalPackage, () => {
  if (release !== undefined)
    testUnderSystemd({ release, adopt: true, witness: false, build: localPackage, buildProxy: localProxyPackage });
});
