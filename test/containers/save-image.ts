// Builds the container image without a network, and writes its archive: node build/test/containers/save-image.js FILE
import assert from "node:assert/strict";
import { saveImage } from "./image.js";

await saveImage(process.argv[2] ?? assert.fail("name the archive to write"));
