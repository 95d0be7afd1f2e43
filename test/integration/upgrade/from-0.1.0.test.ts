// A rolling upgrade from release 0.1.0, with failovers between the releases.
// @postgres installed
// @long

import { testUpgradeFrom } from "./release-upgrade.js";

testUpgradeFrom({ version: "0.1.0", commit: "57d9365a78d96ca2d7fe54cb42d317dad111eddd", protocol: 1 });
