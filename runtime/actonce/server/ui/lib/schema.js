// Describes and checks a value by the JSON schema of a wait's `returns=`.
//
// It knows the keywords that msgspec and pydantic write for types and bounds. It ignores any other, and so errs on the
// side of accepting: the handler's own type has the last word.

const FORMS = {
  string: ["text", (value) => typeof value === "string"],
  integer: ["integer", Number.isInteger],
  number: ["number", (value) => typeof value === "number"],
  boolean: ["true or false", (value) => typeof value === "boolean"],
  null: ["null", (value) => value === null],
  array: ["a list", Array.isArray],
  object: ["an object", (value) => typeof value === "object" && value !== null && !Array.isArray(value)],
};
const BOUNDS = [
  ["minimum", "at least", (size, bound) => size >= bound],
  ["maximum", "at most", (size, bound) => size <= bound],
  ["exclusiveMinimum", "more than", (size, bound) => size > bound],
  ["exclusiveMaximum", "less than", (size, bound) => size < bound],
  ["minLength", "of a length of at least", (size, bound) => size >= bound],
  ["maxLength", "of a length of at most", (size, bound) => size <= bound],
  ["minItems", "of a length of at least", (size, bound) => size >= bound],
  ["maxItems", "of a length of at most", (size, bound) => size <= bound],
];
/** A type may contain itself. */
const OUTLINE_DEPTH_MAX = 3;

/** Returns the schema that a reference names, and the definitions that are in scope there. */
function follow(schema, outer) {
  const definitions = { ...outer, ...schema.$defs };
  return [schema.$ref ? (definitions[schema.$ref.split("/").at(-1)] ?? {}) : schema, definitions];
}

function choicesOf(schema) {
  return "const" in schema ? [schema.const] : schema.enum;
}

/** Such as `{"euros": integer, "note": text or absent}`. It is empty for a schema that allows anything. */
export function outline(given, outer = {}, depth = 0) {
  const [schema, definitions] = follow(given, outer);
  const inner = (part) => outline(part, definitions, depth + 1) || "any value";
  const members = schema.anyOf ?? schema.oneOf;
  if (depth > OUTLINE_DEPTH_MAX) return "…";
  if (members) return members.map((member) => outline(member, definitions, depth) || "any value").join(" or ");
  if (choicesOf(schema)) return choicesOf(schema).map((choice) => JSON.stringify(choice)).join(" or ");
  if (schema.items) return `[${inner(schema.items)}, …]`;
  if (!schema.properties) return schema.format ? `text (${schema.format})` : (FORMS[schema.type]?.[0] ?? "");
  const fields = Object.entries(schema.properties).map(
    ([name, part]) => `${JSON.stringify(name)}: ${inner(part)}${schema.required?.includes(name) ? "" : " or absent"}`,
  );
  return `{${fields.join(", ")}}`;
}

/** Says why a value does not fit, in a sentence. It is empty if the value fits. */
export function misfit(value, given, outer = {}, path = "The value") {
  const [schema, definitions] = follow(given, outer);
  const members = schema.anyOf ?? schema.oneOf;
  const isOtherForm =
    members?.every((member) => misfit(value, member, definitions)) ||
    choicesOf(schema)?.every((choice) => JSON.stringify(choice) !== JSON.stringify(value)) ||
    FORMS[schema.type]?.[1](value) === false ||
    isBadText(value, schema.format);
  if (isOtherForm) return `${path} must be ${outline(schema, definitions)}.`;

  const size = typeof value === "string" ? [...value].length : Array.isArray(value) ? value.length : value;
  const broken = BOUNDS.find(([keyword, , holds]) => keyword in schema && !holds(size, schema[keyword]));
  if (broken) return `${path} must be ${broken[1]} ${schema[broken[0]]}.`;

  const missing = schema.required?.find((name) => !Object.hasOwn(value, name));
  if (missing !== undefined) return `${path} lacks the field ${JSON.stringify(missing)}.`;

  for (const [name, item] of ["array", "object"].includes(schema.type) ? Object.entries(value) : []) {
    const part = schemaOfPart(schema, name);
    const place = Array.isArray(value) ? `${path}[${name}]` : `${path}.${name}`;
    const reason = part === false ? `${place} is not expected.` : misfit(item, part, definitions, place);
    if (reason) return reason;
  }
  return "";
}

function schemaOfPart(schema, name) {
  const isDeclared = Object.hasOwn(schema.properties ?? {}, name);
  const part = isDeclared ? schema.properties[name] : (schema.prefixItems?.[name] ?? schema.items);
  const found = part ?? schema.additionalProperties;
  return found === undefined || found === true ? {} : found;
}

function isBadText(value, format) {
  if (format === "uuid") return !/^[0-9a-f]{32}$/i.test(String(value).replaceAll("-", ""));
  if (format === "decimal") return Number.isNaN(Number(value));
  return ["date", "date-time"].includes(format) && Number.isNaN(Date.parse(value));
}
