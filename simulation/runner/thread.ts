/**
 * For the threads that run schedules. A schedule makes much that dies young and keeps little: collecting 16 MB at a time,
 * as Node.js does by default, costs a quarter of the speed.
 */
export const resourceLimits = { maxYoungGenerationSizeMb: 128 };
