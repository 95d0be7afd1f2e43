// Import this in a test that runs the product's code in its own process and needs the optional features.
import { joinFeaturesWithCli } from "../../src/app/cli-features.js";

await joinFeaturesWithCli();
