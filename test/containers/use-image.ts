import { after, before } from "node:test";
import { Engine } from "./engine.js";
import { provideImage } from "./image.js";

/** Gives the enclosing suite an engine that has the image. */
export function useImage(): () => Engine {
  let engine: Engine;
  before(async () => {
    engine = await Engine.start();
    await provideImage(engine);
  });
  after(() => engine?.destroy());
  return () => engine;
}
