// A JSON parser for manifests, in which a rounded integer would hide an edit or be saved wrongly.

/** @param {string} _ @param {unknown} value @param {{source?: string}} [context] */
const exact = (_, value, context) =>
  Number.isInteger(value) && !Number.isSafeInteger(value) && context?.source && /^-?\d+$/.test(context.source)
    ? BigInt(context.source)
    : value;

/** Parses JSON. Integers that are too large for a `number` become `BigInt`. @param {string} text */
export const parseExact = (text) => JSON.parse(text, exact);
