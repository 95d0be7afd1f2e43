/** The fields that optional features add to gossip. */

import * as v from "valibot";
import { Seam } from "../control/values/seam.js";

/** Within the range that can be shown as a date. */
export const dateMs = v.pipe(v.number(), v.minValue(0), v.maxValue(8e15));

export const gossipFields = new Seam<v.ObjectEntries>();

const featureGossip = gossipFields.derive(() =>
  v.strictObject(gossipFields.merge<v.ObjectEntries>((fields) => fields)),
);

/** @throws unless each field is one that a feature has declared, with a value that peers accept */
export function checkFeatureGossip<Fields extends object>(fields: Fields): Fields {
  v.assert(featureGossip(), fields as object);
  return fields;
}
