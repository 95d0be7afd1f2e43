/** The numbers in peer messages, and the fields that optional features add to gossip. */

import * as v from "valibot";
import { Seam } from "../control/values/seam.js";

export const integer = v.pipe(v.number(), v.safeInteger(), v.minValue(0));
export const millis = v.pipe(v.number(), v.finite());
/** Within the range that can be shown as a date. */
export const dateMs = v.pipe(millis, v.minValue(0), v.maxValue(8e15));

export const gossipFields = new Seam<v.ObjectEntries>();
