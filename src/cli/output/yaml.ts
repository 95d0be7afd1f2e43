/** Writes YAML that means the same in version 1.1 (PyYAML, Ansible) and in version 1.2. */
import { Document, Scalar, type ScalarTag, visit } from "yaml";

/** Parsers disagree about which other unquoted text is a number, a date or an operator. */
const plainText = /^[A-Za-z][\w ./()-]*$/;
/** JSON leaves these unescaped, but YAML 1.1 treats them as line breaks or forbids them. */
const needsEscape = /[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]/g;
const exponentOnly = /^-?\de[-+]\d+$/;

/** YAML 1.1 reads 1e-7 as a string, because its floats need a decimal point. */
const floatWithPoint: ScalarTag = {
  tag: "tag:yaml.org,2002:float",
  default: true,
  test: exponentOnly,
  identify: (value) => typeof value === "number" && exponentOnly.test(String(value)),
  resolve: Number,
  stringify: ({ value }) => String(value).replace("e", ".0e"),
};

/** Returns block-style YAML without a final newline. */
export function yaml(value: unknown): string {
  const document = new Document(value, {
    compat: "yaml-1.1",
    aliasDuplicateObjects: false,
    customTags: (tags) => [floatWithPoint, ...tags],
  });
  visit(document, {
    Scalar(_, scalar) {
      if (typeof scalar.value === "string" && !plainText.test(scalar.value)) scalar.type = Scalar.QUOTE_DOUBLE;
    },
  });
  return document
    .toString({ lineWidth: 0, doubleQuotedAsJSON: true })
    .replace(needsEscape, (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`)
    .trimEnd();
}
