// The container image's longer scenarios, which share one build. CI runs test/integration/packaging/image.test.ts.
import { describe } from "node:test";
import { withEngine } from "../../containers/engine.js";
import { useImage } from "../../containers/use-image.js";
import { testBackups } from "./backups.js";
import { testFailures } from "./failures.js";
import { testMembers } from "./members.js";
import { testUpgrades } from "./upgrades.js";

describe("the container image", withEngine, () => {
  const engine = useImage();
  describe("backups in Compose", () => testBackups(engine));
  describe("a witness, tokens and rotation", () => testMembers(engine));
  describe("upgrades", () => testUpgrades(engine));
  describe("starts and failures", () => testFailures(engine));
});
